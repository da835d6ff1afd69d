package folkmoot

import (
	"context"
	"math/rand/v2"
	"time"
)

// returnHome takes the session back to its home after each failover. A server that has restarted would
// otherwise stay empty.
func (s *Session) returnHome() {
	for s.ctx.Err() == nil {
		link := s.currentLink()
		for link.server != s.home && s.sleep(link.ctx, s.returnPause()) {
			if s.hasLeader(link.ctx, s.home) {
				link.isHomeReady.Store(true)
				s.beatNow.raise()
				break
			}
		}
		<-link.ctx.Done()
	}
}

// returnPause returns a random time of 2 to 8 timeouts, so that the clients of a server return slowly.
func (s *Session) returnPause() time.Duration { return 2*s.timeout + rand.N(6*s.timeout+1) }

// hasLeader reports whether a server answers a linearizable read, which needs a leader. The read does not
// name the session, so it moves nothing.
func (s *Session) hasLeader(ctx context.Context, server int) bool {
	// A silence closes the idle connections of its pool, so this one is not the session's.
	via := s.client.newTransportWith(s.pools().certificate)
	defer via.CloseIdleConnections()
	err := s.client.send(ctx, via, server, request{method: "GET", path: "/v1/nodes/"}, writePatience).err
	// A server checks the right to read only after it has reached the leader.
	return err == nil || err.Code == ErrAccessDenied
}
