package folkmoot

import (
	"context"
	"errors"
	"strconv"
	"time"
)

// Counter is a 64-bit number at a mount of the plugin `counter`. Each addition counts exactly once.
type Counter struct {
	session *Session
	mount   string
}

// NewCounter returns a handle. The standard mount is "/counter".
func NewCounter(s *Session, mount string) *Counter { return &Counter{s, mount} }

// Add adds to the number, and returns the sum.
func (c *Counter) Add(ctx context.Context, amount int64) (int64, error) {
	return c.call(ctx, "add", object{"amount": amount})
}

// Get returns the number, with all additions that were acknowledged before.
func (c *Counter) Get(ctx context.Context) (int64, error) { return c.call(ctx, "read", nil) }

// Reset sets the number to 0, and returns its previous value.
func (c *Counter) Reset(ctx context.Context) (int64, error) { return c.call(ctx, "reset", nil) }

func (c *Counter) call(ctx context.Context, operation string, argument any) (int64, error) {
	var reply struct{ Total int64 }
	err := c.session.Call(ctx, c.mount, operation, argument, &reply)
	return reply.Total, err
}

// Latch holds back all who wait until it has been counted down. One that was never closed is open.
type Latch struct{ recipe }

// NewLatch returns a handle. The standard mount is [Latches].
func NewLatch(s *Session, mount, name string) *Latch { return &Latch{newRecipe(s, mount, name)} }

// Close closes the latch until it was counted down count times, unless it is closed already. It returns
// the count.
func (l *Latch) Close(ctx context.Context, count int) (int, error) {
	var reply struct{ Count int }
	err := l.call(ctx, "close", object{"count": count}, &reply)
	return reply.Count, err
}

// CountDown counts down by one, and returns the count. At 0, the latch is open.
func (l *Latch) CountDown(ctx context.Context) (int, error) {
	var reply struct{ Count int }
	err := l.call(ctx, "count_down", object{}, &reply)
	return reply.Count, err
}

// Open opens the latch, whatever its count is.
func (l *Latch) Open(ctx context.Context) error { return l.call(ctx, "open", object{}, nil) }

// Wait waits until the latch is open, or the context ends.
func (l *Latch) Wait(ctx context.Context) error {
	r, err := newCall(l.mount, "wait", object{"name": l.name})
	if err != nil {
		return err
	}
	// A wait has no effect to undo.
	return l.session.write(ctx, r, func(response) {}).err.plain()
}

// Barrier is a double barrier: participants enter together, and leave together.
type Barrier struct{ recipe }

// Participant is inside a barrier. Its Release leaves without waiting for the others.
type Participant struct{ *Grant }

// NewBarrier returns a handle. The standard mount is [Barriers].
func NewBarrier(s *Session, mount, name string) *Barrier { return &Barrier{newRecipe(s, mount, name)} }

// Enter waits until at least this many participants are at the barrier. If the context ends first, this
// one no longer counts.
func (b *Barrier) Enter(ctx context.Context, participants int) (*Participant, error) {
	c := b.claim(object{"participants": participants})
	c.acquire, c.release, c.releaseWith = "enter", "leave", object{"wait_ms": 0}
	c.isUnique = true
	grant, err := b.session.hold(ctx, c)
	if err != nil {
		return nil, err
	}
	return &Participant{grant}, nil
}

// Leave leaves the barrier, and waits until all others have left. The context limits only that wait.
func (p *Participant) Leave(ctx context.Context) error {
	ctx, cancel := p.outlast(ctx)
	defer cancel()
	p.release.start(p.session, p.giveUp(ctx, nil))
	err := p.release.wait(ctx)
	p.session.unsettled.add(p.release.replied)
	if err != nil && err.Code == ErrWaitCancelled && ctx.Err() != nil {
		err = gaveUp(reasonOf(ctx), true, nil)
	}
	return err.plain()
}

// RateLimit is a named token bucket for the whole cluster. The configuration of its mount sets the rate.
type RateLimit struct{ recipe }

// NewRateLimit returns a handle. The standard mount is [RateLimits].
func NewRateLimit(s *Session, mount, name string) *RateLimit {
	return &RateLimit{newRecipe(s, mount, name)}
}

// Take waits until the permits are available, or the context ends. Requests are served in their order.
func (r *RateLimit) Take(ctx context.Context, permits int) error {
	return r.call(ctx, "take", object{"permits": permits}, nil)
}

// TryTake takes the permits if they are available. Otherwise it fails with [ErrLimited], and returns the
// time after which they can be.
func (r *RateLimit) TryTake(ctx context.Context, permits int) (retryAfter time.Duration, err error) {
	err = r.call(ctx, "take", object{"permits": permits, "wait_ms": 0}, nil)
	if failure, ok := errors.AsType[*Error](err); ok && failure.Code == ErrLimited {
		after, _ := strconv.ParseUint(failure.Details["retry_after_ms"], 10, 64)
		retryAfter = millis(max(after, 1))
	}
	return retryAfter, err
}
