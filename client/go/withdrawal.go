package folkmoot

import "context"

// withdrawalsPerRequest is the servers' limit.
const withdrawalsPerRequest = 256

// withdrawal is an entry of the request.
type withdrawal struct {
	Partition   PartitionID `json:"partition"`
	Token       Zxid        `json:"token"`
	Follower    string      `json:"follower"`
	Incarnation Zxid        `json:"incarnation"`
}

// sharedWithdrawal is a withdrawal for which callers wait. A follower that hangs has as many as it has writes.
type sharedWithdrawal struct {
	promise
	callers int
}

// withdrawals are those of one owner. The session's mutex protects them.
type withdrawals struct {
	// unsent has the only ones that a caller may join. One that was sent can have taken effect before that caller's
	// write, and the follower can have begun another copy since.
	unsent    map[withdrawal]*sharedWithdrawal
	isSending bool
}

// Withdraw lets the cluster record that a follower is outdated, because it does not answer. After a success, the writes
// that you had applied before the call can skip it, and it soon leaves the list. It returns by another copy.
// [Partition.Replicate] does all this for you.
//
// It fails with [ErrTooFewReplicas] if the partition needs that replica. The cluster then looks for a replacement.
// It also fails like [Partition.Followers].
func (p *Partition) Withdraw(ctx context.Context, follower Follower) error {
	return p.withdraw(ctx, follower).plain()
}

func (p *Partition) withdraw(ctx context.Context, follower Follower) *Error {
	o, entry := p.owner, withdrawal{p.ID, p.Token(), follower.Member, follower.Incarnation}
	// The cluster would refuse the withdrawals of all callers.
	if follower.Member == o.member.id {
		return ErrBadArguments.because("an owner cannot withdraw itself: name a follower")
	}
	if ctx.Err() != nil {
		return gaveUp(reasonOf(ctx), false, nil)
	}
	shared, err := p.queueWithdrawal(entry)
	if err != nil {
		return err
	}
	select {
	case <-shared.done:
		return shared.result.err
	case <-p.lease.Done():
	case <-ctx.Done():
	}
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	shared.callers--
	isDropped := shared.callers == 0 && o.withdrawals.unsent[entry] == shared
	if isDropped {
		delete(o.withdrawals.unsent, entry)
	}
	if p.lease.Err() != nil {
		return errNotOwner(p.ID, p.Token())
	}
	return gaveUp(reasonOf(ctx), !isDropped, nil)
}

func (p *Partition) queueWithdrawal(entry withdrawal) (*sharedWithdrawal, *Error) {
	s, all := p.owner.session, &p.owner.withdrawals
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, err := p.followersLocked(); err != nil {
		return nil, err
	}
	if all.isSending = all.isSending || s.spawnLocked(p.owner.sendWithdrawals); !all.isSending {
		return nil, errNotOwner(p.ID, p.Token())
	}
	if all.unsent == nil {
		all.unsent = map[withdrawal]*sharedWithdrawal{}
	}
	if all.unsent[entry] == nil {
		all.unsent[entry] = &sharedWithdrawal{promise: newPromise()}
	}
	all.unsent[entry].callers++
	return all.unsent[entry], nil
}

// sendWithdrawals sends one request at a time, until no withdrawal is left.
func (o *Owner) sendWithdrawals() {
	s, route := o.session, o.member.group.memberRoute(o.member.id)+"/withdraw"
	for {
		entries, waiting := o.takeWithdrawals()
		if len(entries) == 0 {
			return
		}
		var reply struct{ Results []string }
		err := s.write(s.ctx, newRequest("POST", route, object{"withdrawals": entries}), nil).decode(&reply)
		if err == nil && len(reply.Results) != len(entries) {
			err = ErrBadReply.because("the response to %d withdrawals has %d results", len(entries), len(reply.Results)).unknown()
		}
		for i, shared := range waiting {
			if err != nil {
				shared.set(response{err: err})
			} else {
				shared.set(response{err: entries[i].errorFor(reply.Results[i])})
			}
		}
	}
}

func (o *Owner) takeWithdrawals() (entries []withdrawal, waiting []*sharedWithdrawal) {
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	all := &o.withdrawals
	for entry, shared := range all.unsent {
		if len(entries) == withdrawalsPerRequest {
			break
		}
		entries, waiting = append(entries, entry), append(waiting, shared)
		delete(all.unsent, entry)
	}
	all.isSending = len(entries) > 0
	return entries, waiting
}

func (w withdrawal) errorFor(result string) *Error {
	switch Code(result) {
	case "recorded":
		return nil
	case ErrTooFewReplicas:
		return tooFewReplicas("partition %d would have too few ready replicas without %s", w.Partition, w.Follower)
	case ErrNotOwner:
		return errNotOwner(w.Partition, w.Token)
	}
	return ErrBadReply.because("a withdrawal has the unknown result %q: upgrade this client", result)
}

func tooFewReplicas(format string, arguments ...any) *Error {
	err := ErrTooFewReplicas.because(format+": do not acknowledge the write", arguments...)
	err.Retryable = true
	return err
}
