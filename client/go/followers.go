package folkmoot

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// admissionPatience limits the wait of an owner for the list that its follower has got first.
const admissionPatience = 5 * time.Second

// Follower is a replica that each write must reach.
type Follower struct {
	Member, Address string
	// Incarnation is the run of the member that has the replica. Send it with each write, because another run
	// must reject that: see [Member.Incarnation].
	Incarnation Zxid
	// Preparation is the id of its preparation while it copies, and 0 once it is ready.
	Preparation Zxid `json:"move"`
	_           struct{}
}

// IsCopying reports whether the follower is not ready yet. It needs each write all the same.
func (f Follower) IsCopying() bool { return f.Preparation != 0 }

// Followers are the other replicas of an owned partition, for one token.
type Followers struct {
	Token Zxid
	// List has the replicas that are ready or copying, without the owner's.
	List []Follower
	// MinReplicas is the number of ready replicas that a write needs, including the owner's.
	MinReplicas int
	_           struct{}
}

// AreEnough reports whether the partition has its least number of ready replicas. Without them, the owner must
// acknowledge no write.
func (f Followers) AreEnough() bool {
	ready := 1
	for _, follower := range f.List {
		if !follower.IsCopying() {
			ready++
		}
	}
	return ready >= f.MinReplicas
}

func (f Followers) equals(other Followers) bool {
	return f.Token == other.Token && f.MinReplicas == other.MinReplicas && slices.Equal(f.List, other.List)
}

// broadcast wakes all goroutines that wait for a change. The session's mutex protects it.
type broadcast struct{ waiting chan struct{} }

// next returns a channel that the next change closes.
func (b *broadcast) next() <-chan struct{} {
	if b.waiting == nil {
		b.waiting = make(chan struct{})
	}
	return b.waiting
}

func (b *broadcast) announce() {
	if b.waiting != nil {
		close(b.waiting)
		b.waiting = nil
	}
}

func (o *Owner) setFollowersLocked(of *slot, followers []Follower) {
	if !slices.Equal(of.followers, followers) {
		of.followers = followers
		of.followersChanged.announce()
		o.admissible.announce()
	}
}

func (o *Owner) setMinReplicasLocked(count int) {
	if count != o.minReplicas {
		o.minReplicas = count
		for _, slot := range o.slots {
			slot.followersChanged.announce()
		}
	}
}

// Followers returns the replicas that each write must reach, and does not ask the cluster. Most stores need only
// [Partition.Replicate].
//
// The list is there when Serve begins, and lasts as long as the partition's Lease. After that, the error is
// [ErrNotOwner]. A session without the route /v1/session/sync has no list, and gets [ErrUpgradeNeeded].
func (p *Partition) Followers() (Followers, error) {
	p.owner.session.mu.Lock()
	defer p.owner.session.mu.Unlock()
	followers, err := p.followersLocked()
	return followers, err.plain()
}

// WaitForFollowers returns the followers as soon as they differ from known. It fails like [Partition.Followers].
func (p *Partition) WaitForFollowers(ctx context.Context, known Followers) (Followers, error) {
	for {
		followers, changed, err := p.watchFollowers()
		if err != nil || !followers.equals(known) {
			return followers, err.plain()
		}
		select {
		case <-changed:
		case <-p.lease.Done():
		case <-ctx.Done():
			if p.lease.Err() == nil {
				return Followers{}, gaveUp(reasonOf(ctx), false, nil)
			}
		}
	}
}

// watchFollowers also returns a channel that the next change closes. The end of the lease does not close it.
func (p *Partition) watchFollowers() (Followers, <-chan struct{}, *Error) {
	o := p.owner
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	followers, err := p.followersLocked()
	if err != nil {
		return followers, nil, err
	}
	return followers, o.slots[p.ID].followersChanged.next(), nil
}

func (p *Partition) followersLocked() (Followers, *Error) {
	o := p.owner
	switch slot := o.slots[p.ID]; {
	case slot == nil || slot.held != p || p.lease.Err() != nil:
		return Followers{}, errNotOwner(p.ID, p.Token())
	case o.minReplicas == 0:
		return Followers{}, ErrUpgradeNeeded.because(
			"this session gets no followers: upgrade all servers, let proxies pass %s, and open a new session", syncRoute)
	default:
		return Followers{Token: p.Token(), List: slices.Clone(slot.followers), MinReplicas: o.minReplicas}, nil
	}
}

func errNotOwner(id PartitionID, token Zxid) *Error {
	return ErrNotOwner.because("this member does not own partition %d with the token %d: ask the present owner", id, token)
}

// copyTicket names one preparation of one follower, under one owner. Its text is the same in all clients.
type copyTicket struct{ token, move, incarnation Zxid }

const ticketFormat = "%d.%d.%d"

func (t copyTicket) String() string { return fmt.Sprintf(ticketFormat, t.token, t.move, t.incarnation) }

func parseTicket(text string) (t copyTicket, isValid bool) {
	_, err := fmt.Sscanf(text, ticketFormat, &t.token, &t.move, &t.incarnation)
	// A ready follower has the preparation 0, and must match no ticket.
	return t, err == nil && t.String() == text && t.move != 0
}

// AdmitCopy returns the follower that has sent a [Preparation.Ticket]. Call it for each request of a copy, before
// you read the data. From then on, [Partition.Replicate] sends each write to that follower, so it misses none.
//
// The follower can get its task before the owner gets its list, so AdmitCopy waits for up to 5 s. It then fails with
// [ErrNotOwner] if the member does not own the partition with the ticket's token, and otherwise with [ErrNoAnswer].
func (o *Owner) AdmitCopy(ctx context.Context, id PartitionID, ticket string) (Follower, error) {
	parsed, isValid := parseTicket(ticket)
	if !isValid {
		return Follower{}, ErrBadArguments.because("invalid ticket %.80q: pass that of the follower's preparation", ticket)
	}
	limit := o.session.client.after(admissionPatience)
	for isLast := false; ; {
		follower, changed, err := o.admit(id, parsed)
		if changed == nil || isLast {
			return follower, err.plain()
		}
		select {
		case <-changed:
		case <-limit:
			// The lease can have ended meanwhile.
			isLast = true
		case <-o.ctx.Done():
			return Follower{}, errNotOwner(id, parsed.token)
		case <-ctx.Done():
			return Follower{}, gaveUp(reasonOf(ctx), false, err)
		}
	}
}

// admit returns a channel with its error if a later list can still admit the ticket.
func (o *Owner) admit(id PartitionID, ticket copyTicket) (Follower, <-chan struct{}, *Error) {
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	slot, notOwner := o.slots[id], errNotOwner(id, ticket.token)
	if slot != nil && slot.duty.Token > ticket.token {
		return Follower{}, nil, notOwner
	}
	if slot == nil || slot.held == nil || slot.held.Token() != ticket.token {
		return Follower{}, o.admissible.next(), notOwner
	}
	followers, err := slot.held.followersLocked()
	if err != nil {
		return Follower{}, nil, err
	}
	for _, follower := range followers.List {
		if follower.Incarnation == ticket.incarnation && follower.Preparation == ticket.move {
			return follower, nil, nil
		}
	}
	unlisted := ErrNoAnswer.because(
		"partition %d has no follower with the ticket %s: that preparation has ended, or this member's list is old", id, ticket)
	unlisted.Retryable = true
	return Follower{}, o.admissible.next(), unlisted
}
