package folkmoot

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Behind a balancer, a copy of a request can overtake one whose server hangs. At servers that are only slow,
// copies would prolong the overload. So a session sends few of them until one has helped.

const (
	// leastCopyPause is the shortest silence after which a read or a write is copied.
	leastCopyPause = 100 * time.Millisecond
	// largestCopy is the size of the largest body that is copied.
	largestCopy = 16 << 10
	// copiedPollsAtOnce limits the further connections of a session's waits.
	copiedPollsAtOnce = 16
	// suspicion is the time for which a server is assumed to hang after a copy has overtaken a request, or an
	// open stream has fallen silent.
	suspicion = 30 * time.Second
)

// pace is a session's knowledge of the servers' speed.
type pace struct {
	mu sync.Mutex
	// latency is the time that the slowest of the recent responses has taken.
	latency   time.Duration
	suspected time.Time
	// futile is the time of the last copy that has not helped, until the next quick response.
	futile time.Time
	// vital has the times of the last two responses to vital requests. A failover delays only one.
	vital [2]time.Duration
}

func (p *pace) record(result response) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !result.isInconclusive() {
		if result.took <= leastCopyPause {
			p.futile = time.Time{}
		} else if result.isCopied {
			p.futile = time.Now()
		}
		p.latency = max(result.took, p.latency*3/4)
	} else if result.isCopied {
		// The copies have not helped, so all servers can be slow.
		p.futile = time.Now()
		p.latency = min(max(2*p.latency, leastCopyPause), writePatience)
	}
}

// pauses returns the silence before each copy.
func (p *pace) pauses(least time.Duration) []time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	first := max(3*p.latency, least)
	switch {
	case time.Since(p.suspected) < suspicion:
		return []time.Duration{first, first, 2 * first, 4 * first}
	case time.Since(p.futile) < suspicion:
		return nil
	}
	return []time.Duration{first}
}

// vitalPauses yields only to slow responses, not to silence: two silent attempts in a row would cost the lease.
func (p *pace) vitalPauses(patience time.Duration) []time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	pause := patience / balancedAttempts
	if time.Since(p.suspected) >= suspicion {
		pause = min(max(pause, 3*min(p.vital[0], p.vital[1])), patience/2)
	}
	return slices.Repeat([]time.Duration{pause}, balancedAttempts-1)
}

func (p *pace) recordVital(result response) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !result.isInconclusive() {
		p.vital = [2]time.Duration{p.vital[1], result.took}
	}
}

// recordOvertaking ignores a slow copy, which has only found a shorter queue.
func (p *pace) recordOvertaking(took, pause time.Duration) {
	if took < pause {
		p.suspect()
	}
}

func (p *pace) suspect() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.suspected = time.Now()
}

func (p *pace) isSuspicious() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Since(p.suspected) < suspicion
}

// sendVital sends a heartbeat or a close.
func (s *Session) sendVital(ctx context.Context, server int, patience time.Duration, r request) response {
	result := s.sendCopies(ctx, s.pools().heartbeats, server, patience, s.pace.vitalPauses(patience), r)
	s.pace.recordVital(result)
	return result
}

// sendOrdinary sends a read, a write or a poll, and copies it after a few usual round trips.
func (s *Session) sendOrdinary(ctx context.Context, server int, r request, patience time.Duration) response {
	pauses := s.pace.pauses(s.client.leastCopyPause)
	if !r.mayBlock && len(r.body) <= largestCopy {
		result := s.sendCopies(ctx, s.pools().requests, server, patience, pauses, r)
		// The time of a large read shows its size, and not the server's speed.
		if ctx.Err() == nil && !r.isLarge {
			s.pace.record(result)
		}
		return result
	}
	// The silence of a poll is normal, so only other requests show that a server hangs.
	if r.mayBlock && s.pace.isSuspicious() {
		select {
		case s.copiedPolls <- struct{}{}:
			defer func() { <-s.copiedPolls }()
			return s.sendCopies(ctx, s.pools().requests, server, patience, pauses[:min(2, len(pauses))], r)
		default:
		}
	}
	return s.client.send(ctx, s.pools().requests, server, r, patience)
}

// sendCopies sends a request. Behind a balancer, it sends a copy after each pause, with the variants in turn.
// It returns one response, and discards the later ones, such as ErrWrongNumber for a write that was overtaken.
func (s *Session) sendCopies(
	ctx context.Context, via *http.Transport, server int, patience time.Duration, pauses []time.Duration, variants ...request,
) response {
	if !s.client.mayBeBalanced() {
		return s.client.send(ctx, via, server, variants[0], patience)
	}
	ctx, cancel := variants[0].withPatience(ctx, patience)
	defer cancel()
	results := make(chan response, 1+len(pauses))
	var isArriving atomic.Bool
	send := func(index int) {
		r, began := variants[index%len(variants)], time.Now()
		// A copy would only slow a large response down.
		if r.method == "GET" || r.isLarge {
			r.onSuccess = func() { isArriving.Store(true) }
		}
		result := s.client.send(ctx, via, server, r, patience)
		result.took, result.isCopied = time.Since(began), index > 0
		results <- result
	}
	var last response
	isSent := false
	for due, sent, failed := time.After(0), 0, 0; ; {
		select {
		case <-due:
			if isArriving.Load() {
				continue
			}
			go send(sent)
			if sent < len(pauses) {
				due = time.After(pauses[sent])
			}
			sent++
		case result := <-results:
			if !result.isInconclusive() {
				// The copies of a poll all get its result at the same time.
				if result.isCopied && !variants[0].mayBlock {
					s.pace.recordOvertaking(result.took, pauses[0])
				}
				result.isCopied = sent > 1
				return result
			}
			if isSent = isSent || result.isSent; last.status == 0 {
				last = result
			}
			if failed++; failed == sent {
				last.isCopied, last.isSent = sent > 1, isSent
				return last
			}
		}
	}
}

// isInconclusive reports whether another copy of the request can do better.
func (r response) isInconclusive() bool {
	// A copy can exceed a limit that an earlier one has passed.
	isLimited := r.status == http.StatusTooManyRequests && !r.isReply()
	// ErrNotRenewed is the leader's decision, and can name revoked grants.
	return isLimited || r.isServerFailure() && r.err.Code != ErrNotRenewed
}
