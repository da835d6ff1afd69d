package folkmoot

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// instant is a reading of two clocks. The monotonic one stops while the machine is suspended, and the
// wall clock can be set back. So a deadline has passed once either has reached it.
type instant struct{ monotonic, wall time.Duration }

var (
	processStart = time.Now()
	never        = instant{math.MaxInt64, math.MaxInt64}
)

func systemClock() instant {
	now := time.Now()
	return instant{now.Sub(processStart), now.Round(0).Sub(processStart.Round(0))}
}

func (i instant) add(d time.Duration) instant { return instant{i.monotonic + d, i.wall + d} }

// until returns the time that is left, by the clock that leaves less.
func (i instant) until(deadline instant) time.Duration {
	if deadline == never {
		return math.MaxInt64
	}
	return min(deadline.monotonic-i.monotonic, deadline.wall-i.wall)
}

// millis converts a duration of the API. The limit of a century keeps sums from overflowing.
func millis(count uint64) time.Duration {
	return time.Duration(min(count, 100*365*24*3600*1000)) * time.Millisecond
}

// terms are the durations of a lease, which count from before their request was sent (rule R58).
type terms struct {
	Lease    uint64 `json:"lease_ms"`
	Jeopardy uint64 `json:"jeopardy_ms"`
	Next     uint64 `json:"next_ms"`
}

type deadlines struct{ jeopardy, expiry instant }

func (t terms) from(sent instant) deadlines {
	return deadlines{sent.add(millis(t.Jeopardy)), sent.add(millis(t.Lease))}
}

var (
	errJeopardy = ErrJeopardy.because("the lease was not extended in time, and ends soon")
	errExpired  = ErrGrantLost.because("the lease has ended")
)

// deadline is an instant that several countdowns can share.
type deadline struct{ at atomic.Pointer[instant] }

func newDeadline(at instant) *deadline {
	d := new(deadline)
	d.at.Store(&at)
	return d
}

// extended moves the deadline, which can be nil. If it has passed, its countdowns must stay ended, even if nobody
// has noticed that. So the result is then a new deadline.
func (d *deadline) extended(now, at instant) *deadline {
	if d == nil || now.until(*d.at.Load()) <= 0 {
		return newDeadline(at)
	}
	d.at.Store(&at)
	return d
}

// sharedLease has the deadlines of any number of tenures, so that an extension visits none of them.
type sharedLease struct{ jeopardy, expiry *deadline }

func (l *sharedLease) extend(now instant, until deadlines) {
	l.jeopardy = l.jeopardy.extended(now, until.jeopardy)
	l.expiry = l.expiry.extended(now, until.expiry)
}

// countdown is a context with a deadline that heartbeats extend, and a limit that they do not. Each of
// its methods reads the clock, because after a pause, the caller can run before any timer.
type countdown struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	now    func() instant

	mu                        sync.Mutex
	deadline                  *deadline
	limit                     instant
	deadlineCause, limitCause error
}

func newCountdown(now func() instant, at instant, cause error) *countdown {
	ctx, cancel := context.WithCancelCause(context.Background())
	return &countdown{ctx: ctx, cancel: cancel, now: now, deadline: newDeadline(at), deadlineCause: cause, limit: never}
}

// check ends the context if its time has come, and returns the time that is left.
func (c *countdown) check() time.Duration {
	c.mu.Lock()
	now := c.now()
	left, cause := now.until(*c.deadline.at.Load()), c.deadlineCause
	if limited := now.until(c.limit); limited < left {
		left, cause = limited, c.limitCause
	}
	c.mu.Unlock()
	if left <= 0 {
		c.cancel(cause)
	}
	return left
}

func (c *countdown) left() time.Duration {
	if left := c.check(); c.ctx.Err() == nil {
		return left
	}
	return 0
}

// follow has no effect once the former deadline has passed, even if nobody has noticed that.
func (c *countdown) follow(next *deadline) {
	c.check()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = next
}

func (c *countdown) shorten(limit instant, cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := c.now(); now.until(limit) < now.until(c.limit) {
		c.limit, c.limitCause = limit, cause
	}
}

func (c *countdown) end(cause error) {
	c.check()
	c.cancel(cause)
}

func (c *countdown) Deadline() (time.Time, bool) { return time.Time{}, false }
func (c *countdown) Done() <-chan struct{}       { c.check(); return c.ctx.Done() }
func (c *countdown) Err() error                  { c.check(); return c.ctx.Err() }

// Value reads the clock too, because context.Cause calls it.
func (c *countdown) Value(key any) any { c.check(); return c.ctx.Value(key) }

// tenure is the time for which a grant or a partition is held. It is the context of the holder's work.
type tenure struct {
	work, lease *countdown
	guard       Guard
	// isUsed is true once the program has used a context or the guard, and so may be at work.
	isUsed atomic.Bool
}

func (t *tenure) use() *tenure {
	t.isUsed.Store(true)
	return t
}

func newTenure(now func() instant, guard Guard, until deadlines) *tenure {
	return &tenure{
		work:  newCountdown(now, until.jeopardy, errJeopardy),
		lease: newCountdown(now, until.expiry, errExpired),
		guard: guard,
	}
}

// follow lets the extensions of a lease apply to the tenure.
func (t *tenure) follow(lease sharedLease) {
	t.work.follow(lease.jeopardy)
	t.lease.follow(lease.expiry)
}

// extend gives the tenure deadlines of its own.
func (t *tenure) extend(until deadlines) {
	t.follow(sharedLease{newDeadline(until.jeopardy), newDeadline(until.expiry)})
}

func (t *tenure) end(cause error) {
	t.work.end(cause)
	t.lease.end(cause)
}

// Done returns a channel that is closed when the work should begin to stop.
func (t *tenure) Done() <-chan struct{} { return t.use().work.Done() }

// Err returns nil while the work can continue, and then [context.Canceled]. [context.Cause] returns the
// reason. Both read the clock, so they are right even immediately after a pause of the process. A derived
// context does not read it, and ends a moment later.
func (t *tenure) Err() error { return t.use().work.Err() }

// Deadline reports no deadline, because heartbeats move it.
func (t *tenure) Deadline() (time.Time, bool) { return t.work.Deadline() }

// Value implements [context.Context]. There are no values.
func (t *tenure) Value(key any) any { return t.use().work.Value(key) }

// Lease returns a context that ends when the work must have stopped. Use it for the last steps after
// Done, such as a flush. While it lasts, the cluster chooses no other holder, unless somebody deletes the
// guard's node.
func (t *tenure) Lease() context.Context { return t.use().lease }

// TimeLeft returns the time until the work should stop, and the time until the lease ends, unless a
// heartbeat extends them.
func (t *tenure) TimeLeft() (work, lease time.Duration) { return t.use().work.left(), t.lease.left() }

// Guard returns the guard for [WithGuard] and [Txn.If].
func (t *tenure) Guard() Guard { return t.use().guard }

// Token returns the fencing token, for resources outside the cluster. Later holders have higher ones.
func (t *tenure) Token() Zxid { return t.guard.Token }
