package folkmoot

import (
	"context"
	"errors"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

// readsAtOnce limits the connections of a session's reads. Further ones wait for their turn.
const readsAtOnce = 32

// brokenResponsesMax ends a large read whose responses keep breaking off. Each of them restarts its timeout.
const brokenResponsesMax = 8

var errBroken = errors.New("its response keeps breaking off")

// read is like fetch, but first waits for the writes whose callers got an unknown outcome.
func (s *Session) read(caller context.Context, path string, into any) *Error {
	ctx, cancel := s.within(caller, s.client.config.RequestTimeout)
	defer cancel()
	if !s.unsettled.wait(ctx) {
		return s.interrupted(ctx, errUnsettled)
	}
	return s.fetch(ctx, path, nil).decode(into)
}

// readLarge is like read, for a response of any size. A stale read overtakes all writes.
func (s *Session) readLarge(caller context.Context, r request, isStale bool, into any) *Error {
	waiting, cancel := s.within(caller, s.client.config.RequestTimeout)
	defer cancel()
	if !isStale && !s.unsettled.wait(waiting) {
		return s.interrupted(waiting, errUnsettled)
	}
	r.isLarge = true
	return s.sendToAny(caller, r, nil).decode(into)
}

var errUnsettled = ErrNoAnswer.because("an earlier write of this session has no reply yet")

// fetch tries one server after the other, beginning with the session's. It skips the responses for which
// isOutdated, which can be nil, returns true.
func (s *Session) fetch(caller context.Context, path string, isOutdated func(response) bool) response {
	return s.sendToAny(caller, request{method: "GET", path: path}, isOutdated)
}

// sendToAny is like fetch, for any request that can be repeated.
func (s *Session) sendToAny(caller context.Context, r request, isOutdated func(response) bool) response {
	both, cancelBoth := either(caller, s.ctx)
	defer cancelBoth()
	ctx, cancel := r.withTimeout(both, s.client.config.RequestTimeout)
	defer cancel()
	var pause retry.Backoff
	var last *Error
	broken := 0
	patience := s.patience(readPatience)
	for server := s.currentLink().server; s.ctx.Err() == nil && deliver(ctx, s.readers, struct{}{}); {
		attempt, cancel := s.at(ctx, server)
		result := s.sendOrdinary(attempt, server, r, patience.next)
		cancel()
		<-s.readers
		if result.err == nil || !result.err.Retryable && result.status != 0 {
			if isOutdated == nil || !isOutdated(result) {
				return result
			}
			// Behind a balancer, only a new connection leads to another server.
			s.pools().requests.CloseIdleConnections()
			result.err = ErrNoAnswer.because("%s lags behind", s.client.endpoints()[server])
		}
		if patience.record(result.err); ctx.Err() == nil {
			last = result.err
		}
		if r.isLarge && result.isBroken {
			if broken++; broken == brokenResponsesMax {
				return response{err: gaveUp(errBroken, false, last)}
			}
		}
		if !s.sleep(ctx, pause.Next(retryPause)) {
			break
		}
		server = s.client.serverAfter(server)
	}
	return response{err: s.interrupted(ctx, last)}
}

// at returns the context for a request without the session's header. If the request goes to the
// session's server, it ends when the heartbeats give that server up.
func (s *Session) at(ctx context.Context, server int) (context.Context, context.CancelFunc) {
	if link := s.currentLink(); link.server == server {
		return either(ctx, link.ctx)
	}
	return context.WithCancel(ctx)
}
