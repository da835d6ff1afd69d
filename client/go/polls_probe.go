package folkmoot

import (
	"context"
	"time"
)

// probeWhileListening moves a session that watches or waits away from a silent server. With a long session
// timeout, the heartbeats are too rare for that.
func (s *Session) probeWhileListening() {
	if s.client.mayBeBalanced() && !s.client.config.LearnServers {
		return
	}
	quiet := s.client.eventQuiet
	for latency := time.Duration(0); ; {
		s.mu.Lock()
		renewed := s.renewed
		s.mu.Unlock()
		select {
		case <-s.ctx.Done():
			return
		case <-renewed:
		// With the default timeout, the next renewal comes first.
		case <-time.After(quiet + quiet/8):
			if s.listeners.Load() > 0 && !s.client.mayBeBalanced() {
				latency = s.probe(s.currentLink(), max(quiet/2, 2*latency), renewed)
			}
		}
	}
}

// probe asks the link's server for a sign of life, and one more server after each headStart. The session
// continues at the first that answers, so it stays if all are slow, or if its lease is renewed meanwhile.
// probe returns the time of that answer.
func (s *Session) probe(link *link, headStart time.Duration, renewed <-chan struct{}) (latency time.Duration) {
	ctx, cancel := context.WithCancel(link.ctx)
	defer cancel()
	type answer struct {
		server  int
		took    time.Duration
		isAlive bool
	}
	servers := len(s.client.endpoints())
	answers := make(chan answer, servers)
	ask := func(server int) {
		began := time.Now()
		// This request needs no leader, and counts for no rate limit.
		result := s.client.send(ctx, s.heartbeats, server, request{method: "HEAD", path: "/v1/openapi.json"}, writePatience)
		answers <- answer{server, time.Since(began), !result.isServerFailure()}
	}
	for asked, failed := 0, 0; failed < servers; {
		if asked < servers {
			go ask((link.server + asked) % servers)
			asked++
		}
		select {
		case <-renewed:
			return headStart / 2
		case <-time.After(headStart):
		case first := <-answers:
			if !first.isAlive {
				failed++
				continue
			}
			s.recordSignOfLife()
			if first.server != link.server {
				s.requests.CloseIdleConnections()
				s.move(link, first.server)
				s.beatNow.raise()
			}
			return first.took
		}
	}
	return 0
}
