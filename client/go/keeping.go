package folkmoot

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"
)

const (
	// clockCheck is the longest time between two readings of the clock. Timers miss a suspension.
	clockCheck = 100 * time.Millisecond
	// fewTenures is the number up to which a new tenure gets a check of its own.
	fewTenures = 128
)

// extendLocked applies the lease of a response.
func (s *Session) extendLocked(until deadlines) {
	s.until, s.heartbeatFailure = until, nil
	if s.taking.Err() == nil {
		s.grantLease.extend(s.client.now(), until)
	}
	close(s.renewed)
	s.renewed = make(chan struct{})
}

// loseLocked ends the grants whose nodes were deleted.
func (s *Session) loseLocked(lost []Guard) {
	for _, grant := range s.grants {
		if slices.Contains(lost, grant.guard) {
			grant.end(ErrGrantLost.because("the node %s of the grant was deleted", grant.guard.Path))
			s.checkNow.raise()
		}
	}
}

// revokeLocked leaves the holders so much time that their grants are released within one timeout of the
// revocation. The cluster would otherwise stop extending the whole session (rule R49).
func (s *Session) revokeLocked(sent instant, revoked []Guard) {
	for _, grant := range s.grants {
		if slices.Contains(revoked, grant.guard) {
			path := grant.guard.Path
			grant.work.end(ErrRevoked.because("an operator has revoked %s: stop, and release it", path))
			grant.lease.shorten(sent.add(s.timeout*2/3), ErrGrantLost.because("%s was revoked", path))
			s.checkNow.raise()
		}
	}
}

// logFailedHeartbeat logs only the first failure of an outage.
func (s *Session) logFailedHeartbeat(err *Error) {
	s.mu.Lock()
	isFirst := s.heartbeatFailure == nil
	s.heartbeatFailure = err
	s.mu.Unlock()
	if isFirst {
		s.client.warn("a heartbeat has failed", "session", s.id, "error", err)
	}
}

// notRenewed handles the failure of a request that was to extend the lease.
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
		s.move(link, s.client.serverAfter(link.server))
		s.pools().requests.CloseIdleConnections()
	case result.status != 429:
		link.hasFailed.Store(true)
	}
}

// watchClock ends the contexts whose time has come, and releases the grants that are lost. It logs each jeopardy
// that stops work.
func (s *Session) watchClock() {
	for isLogged := false; ; {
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
		if s.client.now().until(s.until.jeopardy) > 0 {
			isLogged = false
		} else if !isLogged && len(s.tenures) > 0 && s.failure == nil {
			isLogged = true
			cause := cmp.Or(s.heartbeatFailure, gaveUp(errSilence, false, nil))
			// A log can block, which this loop must not.
			s.spawnLocked(func() {
				s.client.report("the session is in jeopardy, so its grants and partitions end", "session", s.id, "error", cause)
			})
		}
		for _, grant := range s.grants {
			// A release ends the lease a moment before it takes its grant from the list.
			hasEnded := grant.lease.Err() != nil
			if !grant.isLost && hasEnded && !errors.Is(context.Cause(grant.lease), ErrReleased) {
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
	if s.tenures[held] = struct{}{}; len(s.tenures) <= fewTenures {
		s.checkNow.raise()
	}
	return held
}
