package folkmoot

import (
	"slices"
	"time"

	"github.com/folkmoot/folkmoot/client/go/internal/polls"
	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

// grantsPerHeartbeat is the servers' limit. Further grants take turns.
const grantsPerHeartbeat = 128

type renewal struct {
	terms
	Revoked, Lost []Guard
	Members       []holding
}

// holding is the part of a heartbeat's response about one member.
type holding struct {
	State, Reason       string
	Incarnation, Layout Zxid
	Partitions          []listedReplica
	// Idle is nil without a map, and at a server before 0.1.2.
	Idle []listedReplica
}

func (h holding) isUnknown() bool { return h.State == "unknown" }

func (h *pollsHost) Heartbeat(patience time.Duration) polls.Beat {
	s := h.session
	link := s.nextLink()
	r, owners := h.nextHeartbeat()
	sent := s.client.now()
	r.seen = s.seen.Load()
	result := s.sendVital(link.ctx, link.server, patience, r)
	s.seen.record(result)
	var renewed renewal
	err := result.decode(&renewed)
	if err == nil && (renewed.Next == 0 || len(renewed.Members) != len(owners)) {
		err = ErrBadReply.because("the response to a heartbeat is incomplete")
	}
	beat := polls.Beat{Sent: stopwatch{s.client, sent}, Took: sent.until(s.client.now()) - result.setUp}
	switch {
	case err == nil:
		s.recordSignOfLife()
		s.client.recordRecovery()
		renewed.apply(s, sent, owners)
		beat.Next, beat.LacksList = millis(renewed.Next), slices.ContainsFunc(renewed.Members, holding.isUnknown)
	case link.ctx.Err() != nil:
		beat.IsAborted = true
	default:
		s.logFailedHeartbeat(err)
		s.notRenewed(sent, link, result)
	}
	return beat
}

// nextHeartbeat returns the request, and the owners that it names.
func (h *pollsHost) nextHeartbeat() (request, []*Owner) {
	s := h.session
	s.mu.Lock()
	defer s.mu.Unlock()
	grants, members, owners := []Guard{}, []membership{}, []*Owner{}
	for range min(len(s.grants), grantsPerHeartbeat) {
		h.named = (h.named + 1) % len(s.grants)
		grants = append(grants, s.grants[h.named].guard)
	}
	for key, member := range s.members {
		if member.owner != nil && member.owner.ctx.Err() == nil {
			members, owners = append(members, key), append(owners, member.owner)
		}
	}
	beat := newRequest("POST", "/v1/session/heartbeat", object{"grants": grants, "members": members})
	beat.session = s.header
	return beat, owners
}

func (r renewal) apply(s *Session, sent instant, owners []*Owner) {
	s.mu.Lock()
	defer s.mu.Unlock()
	until := r.from(sent)
	s.loseLocked(r.Lost)
	s.revokeLocked(sent, r.Revoked)
	for i, owner := range owners {
		r.Members[i].applyLocked(owner, until)
	}
	s.extendLocked(until)
}

// applyLocked passes the entry of a heartbeat's response to its owner.
func (h holding) applyLocked(o *Owner, until deadlines) {
	switch {
	case h.State == "gone" || h.State == "listed" && h.Incarnation != o.member.incarnation:
		o.loseMemberLocked()
	case h.State == "refused":
		o.refuseLocked(h.Reason)
	case h.State == "listed":
		all := assignment{Layout: h.Layout, Complete: true, Changed: h.Partitions, lacksIdle: h.Idle == nil}
		for _, listed := range h.Idle {
			listed.duty = idle
			all.Changed = append(all.Changed, listed)
		}
		o.assignLocked(all, until)
	}
}

// followMap sends a heartbeat after each change of the map. Without it, moves are only slower.
func (o *Owner) followMap() {
	for {
		err := o.member.group.followMap(o.ctx, func(event mapEvent) {
			o.session.seen.recordEvent(event.Zxid)
			o.session.beatNow.raise()
		})
		if err == nil || !o.session.sleep(o.ctx, retry.Jitter(o.session.timeout)) {
			return
		}
	}
}
