package folkmoot

import (
	"context"
	"sync"
	"time"
)

// silenceTimer limits the wait for a server. It does not count the completed steps of setting up a connection. TCP
// and TLS each take a round trip, so a session on a slow link would otherwise abandon one healthy server after another.
type silenceTimer struct {
	timer *time.Timer
	// outer is the timer of the enclosing context, or nil.
	outer *silenceTimer

	mu sync.Mutex
	// The timer expires at due plus setUp, which is the longest set-up among the copies of the request.
	due   time.Time
	setUp time.Duration
}

type silenceKey struct{}

// afterSilence is like [time.AfterFunc], for the requests with the returned context.
func afterSilence(parent context.Context, limit time.Duration, expire func()) (context.Context, *silenceTimer) {
	t := &silenceTimer{timer: time.AfterFunc(limit, expire), outer: silenceTimerIn(parent), due: time.Now().Add(limit)}
	return context.WithValue(parent, silenceKey{}, t), t
}

// silenceTimerIn returns nil if the context has no timer.
func silenceTimerIn(ctx context.Context) *silenceTimer {
	t, _ := ctx.Value(silenceKey{}).(*silenceTimer)
	return t
}

func (t *silenceTimer) restart(limit time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.due, t.setUp = time.Now().Add(limit), 0
	t.timer.Reset(limit)
}

func (t *silenceTimer) stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer.Stop()
}

// allowFor postpones this timer and the outer ones by the time that a connection has taken so far.
func (t *silenceTimer) allowFor(setUp time.Duration) {
	for ; t != nil; t = t.outer {
		t.mu.Lock()
		if setUp > t.setUp && t.timer.Stop() {
			t.setUp = setUp
			t.timer.Reset(time.Until(t.due) + setUp)
		}
		t.mu.Unlock()
	}
}
