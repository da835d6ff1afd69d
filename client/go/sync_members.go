package folkmoot

import (
	"cmp"
	"context"
	"encoding/json"
)

// memberWish is the wish for a membership.
type memberWish struct {
	lastingWish
	key  membership
	spec object
	// joined is the result of the join. The incarnation can follow it, and is earlier if the session had the member.
	joined      wishNews
	incarnation Zxid
	// owner is nil unless the wish asks for partitions.
	owner *Owner
}

func (l *syncLoop) join(ctx context.Context, g *Group, id string, spec MemberSpec) (Zxid, *Error) {
	key := membership{g.name, id}
	for {
		var m *memberWish
		var isNew bool
		result := l.session.writeWith(ctx, newRequest("PUT", g.memberRoute(id), spec), nil, func(w *write, deliver func(response)) {
			if m, isNew = l.wishForMember(key, w); !isNew {
				deliver(response{})
				return
			}
			// A join that was sent is completed, like any write.
			result := l.pursue(&m.writeWish, m, func() {})
			if result.err != nil {
				l.mu.Lock()
				m.retire()
				l.mu.Unlock()
			}
			deliver(result)
		})
		if result.err != nil {
			return 0, result.err
		}
		if isNew {
			return m.incarnation, nil
		}
		if incarnation, isSame, err := m.joinAgain(ctx, g, spec); isSame || err != nil {
			return incarnation, err
		}
	}
}

// wishForMember returns the wish that wants a member, or else a new one for this join. The server would let a second
// wish wait for ever.
func (l *syncLoop) wishForMember(key membership, join *write) (_ *memberWish, isNew bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if known := l.members[key]; known != nil {
		return known, false
	}
	spec := object{"group": key.Group, "member": key.Member, "spec": json.RawMessage(join.body)}
	lasting := lastingWish{writeWish: l.newWriteWish(join, object{"member": spec}), end: newPromise()}
	l.members[key] = &memberWish{lastingWish: lasting, key: key, spec: spec}
	return l.members[key], true
}

// joinAgain replaces the spec. If the membership of the wish had ended, that begins another one, which needs a wish
// of its own.
func (m *memberWish) joinAgain(ctx context.Context, g *Group, spec MemberSpec) (_ Zxid, isSame bool, _ *Error) {
	l := m.loop
	incarnation, err := g.joinByWrite(ctx, m.key.Member, spec)
	if err != nil {
		return 0, false, err
	}
	select {
	case <-m.reply.done:
	case <-ctx.Done():
		return 0, false, gaveUp(reasonOf(ctx), true, nil)
	case <-l.session.ctx.Done():
		return 0, false, l.session.ended().unknown()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if m.incarnation != incarnation && l.members[m.key] == m {
		// If the wish were given up, its leave would end the new membership.
		l.forget(&m.wish)
		m.lose()
	}
	return incarnation, m.incarnation == incarnation, nil
}

// retire lets the next join have a wish of its own.
func (m *memberWish) retire() {
	if m.loop.members[m.key] == m {
		delete(m.loop.members, m.key)
	}
}

func (m *memberWish) lose() {
	m.retire()
	if s := m.loop.session; m.owner != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		m.owner.loseMemberLocked()
	}
}

func (m *memberWish) withdraw(refusal response) bool {
	return m.joined.Status == 0 && m.withdrawAs(refusal, "member", object{"group": m.key.Group, "member": m.key.Member})
}

func (m *memberWish) receive(news wishNews) bool {
	if m.reply.isSet() {
		m.receiveEnding(news)
	} else {
		m.receiveJoin(news)
	}
	if news.State != stateEnded {
		m.moveTo(&m.loop.steady)
	}
	if news.State == stateLost {
		m.lose()
		m.loop.giveUp(&m.wish)
	}
	return m.assign(news)
}

func (m *memberWish) receiveJoin(news wishNews) {
	if news.Status != 0 {
		m.joined = news
	}
	switch {
	case news.State == stateEnded && m.joined.Status/100 == 2:
		// An attempt had joined before the wish was withdrawn.
		m.conclude(wishNews{})
	case news.State == stateEnded:
		m.conclude(m.joined)
	case news.Incarnation != 0 || news.State == stateLost:
		var joined struct{ Zxid Zxid }
		m.joined.result().decode(&joined)
		m.incarnation = cmp.Or(news.Incarnation, joined.Zxid)
		m.conclude(m.joined)
	}
}

// assign passes the partitions to the owner. It returns false if the owner has not applied them.
func (m *memberWish) assign(news wishNews) bool {
	if m.owner == nil {
		return news.Partitions == nil && news.Refused == ""
	}
	s, isApplied := m.loop.session, news.Partitions == nil
	s.mu.Lock()
	defer s.mu.Unlock()
	if news.Partitions != nil && news.until != nil {
		isApplied = m.owner.assignLocked(*news.Partitions, *news.until)
	} else if news.Refused != "" {
		m.owner.refuseLocked(news.Refused)
	}
	if m.owner.ctx.Err() != nil {
		// If the owner has failed to start, the next one needs the whole list, or the refusal.
		isApplied = isApplied && news.Refused == ""
		m.setOwner(nil)
	}
	return isApplied
}

func (m *memberWish) setOwner(o *Owner) {
	m.owner, m.spec["partitions"], m.spec["followers"] = o, o != nil, o != nil
	m.changed()
}

func (l *syncLoop) own(o *Owner) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if m := l.wishOf(o.member); m != nil {
		m.setOwner(o)
		l.wake.raise()
		return
	}
	l.session.mu.Lock()
	defer l.session.mu.Unlock()
	o.loseMemberLocked()
}

// wishOf returns nil if the membership has ended.
func (l *syncLoop) wishOf(member *Member) *memberWish {
	if m := l.members[membership{member.group.name, member.id}]; m != nil && m.incarnation == member.incarnation {
		return m
	}
	return nil
}

func (l *syncLoop) leave(member *Member) *Error {
	l.mu.Lock()
	m := l.wishOf(member)
	if m == nil {
		l.mu.Unlock()
		// The cluster's refusal names the reason.
		return member.leaveByWrite()
	}
	m.retire()
	m.endLocked(member.leave.onReply)
	l.mu.Unlock()
	return l.await(&m.end, &m.wish).err
}
