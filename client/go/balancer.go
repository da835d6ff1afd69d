package folkmoot

import (
	"context"
	"errors"
	"net/http"
	"time"
)

// A single endpoint can be a balancer, at which each attempt can reach a server that hangs. The client
// cannot avoid that server, so it tries again sooner.

// balancedAttempts is the number of attempts that stands for asking each server behind a balancer.
const balancedAttempts = 4

func (c *Client) mayBeBalanced() bool { return len(c.config.Endpoints) == 1 }

// patience is the time for which the next attempt waits for its response.
type patience struct {
	next, most time.Duration
	silences   int
}

func (s *Session) patience(most time.Duration) patience {
	if s.client.mayBeBalanced() {
		return patience{next: min(max(s.timeout/5, time.Second), most), most: most}
	}
	return patience{next: most, most: most}
}

// record doubles the time once so many attempts were silent that all servers can be slow.
func (p *patience) record(err *Error) {
	if !errors.Is(err.plain(), errSilence) {
		return
	}
	if p.silences++; p.silences >= balancedAttempts {
		p.next = min(2*p.next, p.most)
	}
}

// sendVital sends an opening, a heartbeat or a close. Behind a balancer, it sends copies while no response
// arrives, and uses only one response. Two silent attempts in a row would otherwise cost the lease. The copies
// use the variants of the request in turn.
func (s *Session) sendVital(ctx context.Context, server int, patience time.Duration, variants ...request) response {
	if !s.client.mayBeBalanced() {
		return s.client.send(ctx, s.heartbeats, server, variants[0], patience)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, patience, errSilence)
	defer cancel()
	results := make(chan response, balancedAttempts)
	var last response
	for due, sent, failed := time.After(0), 0, 0; ; {
		select {
		case <-due:
			r := variants[sent%len(variants)]
			go func() { results <- s.client.send(ctx, s.heartbeats, server, r, patience) }()
			if sent++; sent < balancedAttempts {
				due = time.After(patience / balancedAttempts)
			}
		case result := <-results:
			// A copy can exceed a limit that an earlier one has passed.
			isLimited := result.status == http.StatusTooManyRequests
			// ErrNotRenewed is the leader's decision, and can name revoked grants.
			if !result.isServerFailure() && !isLimited || result.err.Code == ErrNotRenewed {
				return result
			}
			if last.status == 0 {
				last = result
			}
			if failed++; failed == sent {
				return last
			}
		}
	}
}
