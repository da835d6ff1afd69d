package folkmoot

import (
	"slices"
	"time"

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

// keepAlive sends one heartbeat at a time, so that no response is older than one that was applied. Only
// it and the probes move the session to another server.
func (p *polls) keepAlive(sent instant, every time.Duration) {
	s := p.Session
	s.spawn(s.probeWhileListening)
	servers := len(s.client.endpoints())
	var pause, unlisted retry.Backoff
	var askAgain <-chan time.Time
	// latency is the time that the slowest of the recent responses has taken. The opening is the first.
	latency := sent.until(s.client.now())
	confirmed := sent
	for failures, named := 0, 0; ; {
		if failures == 0 {
			select {
			case <-time.After(s.client.now().until(sent.add(every))):
			case <-s.beatNow:
			case <-askAgain:
			case <-s.ctx.Done():
				return
			}
		} else if !s.sleep(s.ctx, pause.Next(min(every/4, retryPause))) {
			return
		}
		link := s.nextLink()
		beat, owners := s.nextHeartbeat(&named)
		// If no server was quick enough, all may be slow. The latency keeps the longer patience after a
		// success, because each heartbeat would otherwise connect to all servers again.
		least := min(every, writePatience+every/2)
		// Half of the lease stays for the other servers.
		slow := min(2*latency, s.client.now().until(confirmed.add(s.timeout))/2)
		patience := min(max(least*time.Duration(1+failures/servers), slow), 3*least)
		sent = s.client.now()
		beat.seen = s.seen.Load()
		result := s.sendVital(link.ctx, link.server, patience, beat)
		s.seen.record(result)
		var renewed renewal
		err := result.decode(&renewed)
		if err == nil && (renewed.Next == 0 || len(renewed.Members) != len(owners)) {
			err = ErrBadReply.because("the response to a heartbeat is incomplete")
		}
		if err == nil {
			latency = max(sent.until(s.client.now()), latency/2)
			confirmed = sent
			s.recordSignOfLife()
			s.client.recordRecovery()
			s.renew(sent, renewed, owners)
			failures, pause, every = 0, retry.Backoff{}, millis(renewed.Next)
			// The missing list can have a new partition, which no further event announces.
			if slices.ContainsFunc(renewed.Members, holding.isUnknown) {
				askAgain = s.client.after(unlisted.Next(2 * every))
			} else {
				askAgain, unlisted = nil, retry.Backoff{}
			}
		} else if link.ctx.Err() == nil {
			failures++
			s.client.warn("a heartbeat has failed", "session", s.id, "error", err)
			s.notRenewed(sent, link, result)
		}
		if s.ctx.Err() != nil {
			return
		}
	}
}

// nextHeartbeat returns the request, and the owners that it names. named counts the named grants.
func (s *Session) nextHeartbeat(named *int) (request, []*Owner) {
	s.mu.Lock()
	defer s.mu.Unlock()
	grants, members, owners := []Guard{}, []membership{}, []*Owner{}
	for range min(len(s.grants), grantsPerHeartbeat) {
		*named = (*named + 1) % len(s.grants)
		grants = append(grants, s.grants[*named].guard)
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

func (s *Session) renew(sent instant, renewed renewal, owners []*Owner) {
	s.mu.Lock()
	defer s.mu.Unlock()
	until := renewed.from(sent)
	s.loseLocked(renewed.Lost)
	s.revokeLocked(sent, renewed.Revoked)
	for i, owner := range owners {
		renewed.Members[i].applyLocked(owner, until)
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
