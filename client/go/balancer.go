package folkmoot

import (
	"errors"
	"time"
)

// A single endpoint can be a balancer, at which each attempt can reach a server that hangs. The client
// cannot avoid that server, so it tries again sooner.

// balancedAttempts is the number of attempts that stands for asking each server behind a balancer.
const balancedAttempts = 4

func (c *Client) mayBeBalanced() bool { return c.serverCount() == 1 }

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
