package polls

import (
	"context"
	"time"
)

// Link is the time in which the session uses one server.
type Link struct {
	// Round has all servers in the order of a failover, beginning with that of the link.
	Round []int
	// Ctx ends when the session leaves the server.
	Ctx context.Context
	// ContinueAt records a server's sign of life. If it is another server, the session moves there.
	ContinueAt func(server int)
}

// ProbeWhileListening moves a session that watches or waits away from a silent server. With a long session
// timeout, the heartbeats are too rare for that.
func (p *Polls) ProbeWhileListening() {
	if p.host.Status().MayBeBalanced && !p.LearnsServers {
		return
	}
	quiet := p.EventQuiet
	for latency := time.Duration(0); ; {
		renewed := p.host.Status().Renewed
		select {
		case <-p.Ctx.Done():
			return
		case <-renewed:
		// With the default timeout, the next renewal comes first.
		case <-time.After(quiet + quiet/8):
			if status := p.host.Status(); status.IsListening && !status.MayBeBalanced {
				latency = p.Probe(p.host.Link(), max(quiet/2, 2*latency), renewed)
			}
		}
	}
}

// Probe asks the link's server for a sign of life, and one more server after each headStart. The session
// continues at the first that answers, so it stays if all are slow, or if its lease is renewed meanwhile.
// Probe returns the time of that answer.
func (p *Polls) Probe(link Link, headStart time.Duration, renewed <-chan struct{}) (latency time.Duration) {
	ctx, cancel := context.WithCancel(link.Ctx)
	defer cancel()
	type answer struct {
		server  int
		took    time.Duration
		isAlive bool
	}
	servers := len(link.Round)
	answers := make(chan answer, servers)
	ask := func(server int) {
		began := time.Now()
		isAlive := p.host.Ping(ctx, server)
		answers <- answer{server, time.Since(began), isAlive}
	}
	for asked, failed := 0, 0; failed < servers; {
		if asked < servers {
			go ask(link.Round[asked])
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
			link.ContinueAt(first.server)
			return first.took
		}
	}
	return 0
}
