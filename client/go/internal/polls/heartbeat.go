package polls

import (
	"time"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

// Beat is the result of a heartbeat.
type Beat struct {
	Sent Stopwatch
	// Took omits the set-up of a connection.
	Took time.Duration
	// Next is the time from Sent until the next heartbeat. It is zero unless the lease was extended.
	Next time.Duration
	// LacksList is true if the response lacks the partitions of a member.
	LacksList bool
	// IsAborted is true if the session has left the server meanwhile, which is no failure.
	IsAborted bool
}

// KeepAlive extends the lease until the session ends. It sends one heartbeat at a time, so that no response is older
// than one that was applied. Only it and the probes move the session to another server.
//
// The opening was sent at the given time, and has asked for the next request after the time every.
func (p *Polls) KeepAlive(sent Stopwatch, every time.Duration) {
	servers := p.host.Status().Servers
	var pause, unlisted retry.Backoff
	var askAgain <-chan time.Time
	// latency is the time that the slowest of the recent responses has taken. The opening is the first.
	latency := sent.Elapsed()
	confirmed := sent
	for failures := 0; ; {
		if failures == 0 {
			select {
			case <-time.After(sent.Left(every)):
			case <-p.BeatNow:
			case <-askAgain:
			case <-p.Ctx.Done():
				return
			}
		} else if !p.sleep(p.Ctx, pause.Next(min(every/4, retry.LongestPause))) {
			return
		}
		// If no server was quick enough, all may be slow. The latency keeps the longer patience after a
		// success, because each heartbeat would otherwise connect to all servers again.
		least := min(every, p.Patience+every/2)
		// Half of the lease stays for the other servers.
		slow := min(2*latency, confirmed.Left(p.Timeout)/2)
		beat := p.host.Heartbeat(min(max(least*time.Duration(1+failures/servers), slow), 3*least))
		if sent = beat.Sent; beat.Next > 0 {
			latency, confirmed = max(beat.Took, latency/2), sent
			failures, pause, every = 0, retry.Backoff{}, beat.Next
			// The missing list can have a new partition, which no further event announces.
			if beat.LacksList {
				askAgain = p.Clock.After(unlisted.Next(2 * every))
			} else {
				askAgain, unlisted = nil, retry.Backoff{}
			}
		} else if !beat.IsAborted {
			failures++
		}
		if p.Ctx.Err() != nil {
			return
		}
	}
}
