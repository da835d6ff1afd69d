package folkmoot

import (
	"encoding/json"
	"slices"
	"time"
)

const (
	// grantsPerHeartbeat is the servers' limit. Further grants take turns.
	grantsPerHeartbeat = 128
	// clockCheck is the longest time between two readings of the clock. Timers miss a suspension.
	clockCheck = 100 * time.Millisecond
)

type membership struct {
	Group  string `json:"group"`
	Member string `json:"member"`
}

type renewal struct {
	terms
	Revoked, Lost []Guard
	Members       []holding
}

// keepAlive sends one heartbeat at a time, so that no response is older than one that was applied. Only
// it and the probes move the session to another server.
func (s *Session) keepAlive(sent instant, every time.Duration) {
	servers := len(s.client.config.Endpoints)
	var pause, unlisted backoff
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
		} else if !s.sleep(s.ctx, pause.next(min(every/4, retryPause))) {
			return
		}
		if link := s.currentLink(); link.isHomeReady.Load() {
			s.move(link, s.home)
		} else if servers > 1 && link.hasFailed.Load() {
			s.move(link, link.server+1)
		}
		link := s.currentLink()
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
			failures, pause, every = 0, backoff{}, millis(renewed.Next)
			// The missing list can have a new partition, which no further event announces.
			if slices.ContainsFunc(renewed.Members, holding.isUnknown) {
				askAgain = s.client.after(unlisted.next(2 * every))
			} else {
				askAgain, unlisted = nil, backoff{}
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
	s.until = renewed.from(sent)
	for _, grant := range s.grants {
		if slices.Contains(renewed.Lost, grant.guard) {
			grant.end(ErrGrantLost.because("the node %s of the grant was deleted", grant.guard.Path))
		}
		if s.taking.Err() == nil {
			grant.extend(s.until)
		}
	}
	s.revokeLocked(sent, renewed.Revoked)
	for i, owner := range owners {
		owner.applyLocked(renewed.Members[i], s.until)
	}
	close(s.renewed)
	s.renewed = make(chan struct{})
	s.checkNow.raise()
}

// revokeLocked leaves the holders so much time that their grants are released within one timeout of the
// revocation. The cluster would otherwise stop extending the whole session (rule R49).
func (s *Session) revokeLocked(sent instant, revoked []Guard) {
	for _, grant := range s.grants {
		if slices.Contains(revoked, grant.guard) {
			path := grant.guard.Path
			grant.work.end(ErrRevoked.because("an operator has revoked %s: stop, and release it", path))
			grant.lease.shorten(sent.add(s.timeout*2/3), ErrGrantLost.because("%s was revoked", path))
		}
	}
}

func (s *Session) notRenewed(sent instant, link *link, result response) {
	s.noticeEnd(result)
	var demands struct {
		Error struct {
			Revoked  []Guard
			Expiring bool
		}
	}
	// Most failures have no demands.
	_ = json.Unmarshal(result.body, &demands)
	isDenied := result.status == 401 || result.status == 403
	switch revoked := demands.Error.Revoked; {
	case len(revoked) > 0 || demands.Error.Expiring:
		s.mu.Lock()
		defer s.mu.Unlock()
		if demands.Error.Expiring {
			for _, grant := range s.grants {
				grant.work.end(ErrRevoked.because("an operator ends the session"))
			}
		}
		s.revokeLocked(sent, revoked)
	case isDenied && s.State() == LeaseExpired:
		// No server would ever report the end of the session to this credential.
		ended := ErrSessionEnded.because("the servers refuse the session: %s", result.err.Message)
		ended.Cause = result.err.Code
		s.end(ended)
	case result.status == 0:
		// The other connections to this server are probably dead too.
		s.move(link, link.server+1)
		s.requests.CloseIdleConnections()
	case result.status != 429:
		link.hasFailed.Store(true)
	}
}

// watchClock ends the contexts whose time has come, and releases the grants that are lost.
func (s *Session) watchClock() {
	for {
		var next <-chan time.Time
		s.mu.Lock()
		if len(s.tenures) > 0 {
			wait := clockCheck
			for held := range s.tenures {
				for _, left := range [...]time.Duration{held.work.check(), held.lease.check()} {
					if left > 0 {
						wait = min(wait, left)
					}
				}
			}
			next = time.After(wait)
		}
		for _, grant := range s.grants {
			if !grant.isLost && grant.lease.Err() != nil {
				grant.isLost = true
				s.spawnLocked(grant.releaseLost)
			}
		}
		s.mu.Unlock()
		select {
		case <-next:
		case <-s.checkNow:
		case <-s.ctx.Done():
			return
		}
	}
}

// holdLocked begins a tenure. The caller must remove it from s.tenures.
func (s *Session) holdLocked(guard Guard, until deadlines) *tenure {
	held := newTenure(s.client.now, guard, until)
	// With more tenures, the next check is near, and waking it for each would take quadratic time.
	if s.tenures[held] = struct{}{}; len(s.tenures) <= grantsPerHeartbeat {
		s.checkNow.raise()
	}
	return held
}
