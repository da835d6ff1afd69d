package folkmoot

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
)

// shutdown limits the ending steps of a service or a client, once it has begun. It stops no work.
type shutdown struct {
	client *Client
	// signal ends when the shutdown begins.
	signal context.Context
	// budget must not be called before that.
	budget func() *budget
	// hasReturned is true once the service has returned. A goroutine can keep the service's context for longer.
	hasReturned atomic.Bool
}

type shutdownKey struct{}

// newClientShutdown returns the shutdown that Close begins. It is the last part of the shutdowns before it, however
// long the program has worked since.
func (c *Client) newClientShutdown() *shutdown {
	return &shutdown{client: c, signal: c.ctx, budget: sync.OnceValue(func() *budget { return c.budgetFor(math.MaxInt64) })}
}

// newServiceShutdown returns a shutdown that begins with the end of the context, or with the client's close. The
// service must call returned at its end.
func (c *Client) newServiceShutdown(caller context.Context) (_ *shutdown, returned func()) {
	d := &shutdown{client: c, budget: sync.OnceValue(func() *budget { return c.budgetFor(shutdownGap) })}
	signal, begin := either(caller, c.ctx)
	d.signal = signal
	// Slow work must not get a new budget after the other services have spent the common one.
	ignoreSignal := context.AfterFunc(signal, func() { d.budget() })
	return d, func() {
		d.hasReturned.Store(true)
		ignoreSignal()
		begin()
	}
}

// hasBegun also asks the client, whose close can reach a session before it reaches the signal.
func (d *shutdown) hasBegun() bool { return d.signal.Err() != nil || d.client.ctx.Err() != nil }

// endingStep returns the context for a caller's wait until the cluster has confirmed the end of something: a
// delivery, a grant, a wait, a membership or the session. During a shutdown, the context times out when the budget
// is spent. Call the function when the wait is over.
func (s *Session) endingStep(caller context.Context) (context.Context, func()) {
	limiting := s.shutdown
	// The work of a service can also use other sessions. Its budget then limits only its own waits.
	if own, ok := caller.Value(shutdownKey{}).(*shutdown); ok && limiting == s.client.shutdown && !own.hasReturned.Load() {
		limiting = own
	}
	ctx, cancel := context.WithCancelCause(caller)
	ignoreSignal := context.AfterFunc(limiting.signal, func() {
		if !limiting.budget().await(ctx.Done()) {
			cancel(context.DeadlineExceeded)
		}
	})
	return timedContext{ctx}, func() { ignoreSignal(); cancel(nil) }
}
