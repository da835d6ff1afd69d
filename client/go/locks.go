package folkmoot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

// The paths at which `folkmoot plugin install --standard` mounts the recipes.
const (
	Locks      = "/locks"
	Semaphores = "/semaphores"
	Elections  = "/elections"
	Queues     = "/queues"
	Barriers   = "/barriers"
	Latches    = "/latches"
	RateLimits = "/rate-limits"
)

// recipe is a name at a mount.
type recipe struct {
	session     *Session
	mount, name string
}

func newRecipe(s *Session, mount, name string) recipe {
	return recipe{s, strings.TrimSuffix(mount, "/"), name}
}

func (r recipe) call(ctx context.Context, operation string, argument object, reply any) error {
	argument["name"] = r.name
	return r.session.Call(ctx, r.mount, operation, argument, reply)
}

func (r recipe) claim(argument object) claim {
	argument["name"] = r.name
	return claim{mount: r.mount, acquire: "acquire", release: "release", argument: argument}
}

// Lock is a named lock, which is granted in the order of the requests.
//
// The cluster grants an exclusive lock to a session, so goroutines that share a session take turns, in the order
// of their calls. Like a [sync.Mutex], a Lock is not reentrant.
type Lock struct {
	recipe
	isShared bool
}

// Lock acquires a lock in the shared session of [Client.Session]. It waits until the context ends, and
// continues if the shared session expires or the mount is throttled meanwhile. Callers in one process exclude each
// other too. The standard mount is [Locks]. It has the options [WithShared] and [WithoutWaiting].
//
// The errors are those of [Lock.Acquire] and [Lock.TryAcquire]. If the context ends, and the attempt before that was
// throttled, the error also matches [ErrMountThrottled].
func (c *Client) Lock(ctx context.Context, mount, name string, opts ...Option) (*Grant, error) {
	o, err := collect("Lock", opts, "WithShared", "WithoutWaiting")
	if err != nil {
		return nil, err
	}
	// throttle is the refusal of the previous attempt, if its mount was throttled.
	var throttle error
	for pause := new(servicePause); ; {
		s, err := c.Session(ctx)
		if err != nil {
			return nil, afterThrottle(ctx, asOutage(err), throttle)
		}
		began := time.Now()
		lock := Lock{recipe: newRecipe(s, mount, name), isShared: o.isShared}
		grant, err := lock.acquire(ctx, !o.isImmediate)
		// A plugin can reject a call with any code.
		hasExpired := errors.Is(err, ErrSessionEnded) && s.isOver()
		waitsForMount := errors.Is(err, ErrMountThrottled) && canRetry(err) && !o.isImmediate
		if !hasExpired && !waitsForMount {
			return grant, afterThrottle(ctx, err, throttle)
		}
		if throttle = nil; waitsForMount {
			throttle = err
		}
		if pause.wait(ctx, c, began, err); waitsForMount && ctx.Err() != nil {
			return nil, afterThrottle(ctx, gaveUp(reasonOf(ctx), false, nil), throttle)
		}
	}
}

// afterThrottle adds the previous attempt's refusal, if there is one, to the error of an attempt that its context
// has ended. Otherwise, the reason for the wait would depend on the moment at which the context ends. The refusal
// can be old, if the last attempt has since waited for a holder.
func afterThrottle(ctx context.Context, err, throttle error) error {
	if err == nil || throttle == nil || ctx.Err() == nil {
		return err
	}
	return fmt.Errorf("%w; the previous attempt: %w", err, throttle)
}

// NewLock returns a handle that acquires a lock exclusively. The standard mount is [Locks]. Like all
// constructors of recipes, this sends nothing.
func NewLock(s *Session, mount, name string) *Lock { return &Lock{recipe: newRecipe(s, mount, name)} }

// NewSharedLock returns a handle that shares a lock with others, but not with an exclusive holder.
func NewSharedLock(s *Session, mount, name string) *Lock {
	return &Lock{recipe: newRecipe(s, mount, name), isShared: true}
}

// Acquire waits for the lock until the context ends: see [Session.Hold].
func (l *Lock) Acquire(ctx context.Context) (*Grant, error) { return l.acquire(ctx, true) }

// TryAcquire fails with [ErrHeld] if the lock is held, or if others wait for it. If the cluster does not answer,
// the error is retryable, and matches [ErrNoServerReachable].
func (l *Lock) TryAcquire(ctx context.Context) (*Grant, error) { return l.acquire(ctx, false) }

func (l *Lock) acquire(caller context.Context, mayWait bool) (*Grant, error) {
	// JSON would turn different names into the same one, and their goroutines would not take turns.
	if !utf8.ValidString(l.name) {
		return nil, ErrBadName.because("the name %q is not UTF-8: choose another", l.name)
	}
	s, argument := l.session, object{"shared": l.isShared}
	if !mayWait {
		argument["wait_ms"] = 0
	}
	c := l.claim(argument)
	c.takesTurns = mayWait
	if !l.isShared {
		// The plugin gives a session its own grant again, with the same token. So a late release of one
		// goroutine would end the grant of the next.
		name := [2]string{l.mount, l.name}
		end, err := l.takeTurn(caller, name, mayWait)
		if err != nil {
			return nil, err
		}
		first := s.callerTurns.answerOf(name)
		c.answer = first
		c.givenUp = sync.OnceFunc(func() {
			s.excuseNext(first)
			end()
		})
		ctx, cancel := s.within(caller, s.client.config.RequestTimeout)
		defer cancel()
		if c.settled, _ = s.requestTurns.take(ctx, name); c.settled == nil {
			defer c.givenUp()
			return nil, s.explainTimeout(s.interrupted(ctx, nil), first, false)
		}
	}
	grant, err := s.hold(caller, c)
	if !mayWait && errors.Is(err, ErrDeadlineExceeded) {
		return nil, ErrHeld.because("the lock %s is in the delay after its loss", l.name)
	}
	return grant, err
}

// takeTurn waits for the session's other goroutines, and returns the function that ends the turn.
func (l *Lock) takeTurn(caller context.Context, name [2]string, mayWait bool) (func(), error) {
	s := l.session
	if mayWait {
		ctx, cancel := either(caller, s.ctx)
		defer cancel()
		end, other := s.callerTurns.take(ctx, name)
		if end != nil {
			return end, nil
		}
		return nil, s.explainTimeout(s.interrupted(ctx, nil), other, s.mechanism.hasWaits())
	}
	ctx, cancel := s.within(caller, s.client.config.RequestTimeout)
	defer cancel()
	for {
		end, ended := s.callerTurns.try(name)
		if end != nil {
			return end, nil
		}
		// During an outage, the other goroutine waits for a lock that can be free.
		other := s.callerTurns.answerOf(name)
		if !other.hasArrived() {
			select {
			case <-other.arrived:
			case <-ended:
				continue
			case <-ctx.Done():
				return nil, asOutage(s.interrupted(ctx, nil))
			}
		}
		if !s.isAnswering(s.mechanism.hasWaits()) {
			return nil, cmp.Or(s.ended(), unanswered(gaveUp(errSilence, false, nil)))
		}
		return nil, ErrHeld.because("another goroutine of this session holds or awaits the lock %s", l.name)
	}
}

// Semaphore is a named semaphore. The configuration of its mount sets the number of permits, which are
// granted in the order of the requests.
type Semaphore struct{ recipe }

// NewSemaphore returns a handle. The standard mount is [Semaphores].
func NewSemaphore(s *Session, mount, name string) *Semaphore {
	return &Semaphore{newRecipe(s, mount, name)}
}

// Acquire waits until it gets all the permits at once, or the context ends: see [Session.Hold].
func (m *Semaphore) Acquire(ctx context.Context, permits int) (*Grant, error) {
	return m.session.hold(ctx, m.claim(object{"permits": permits}))
}

// TryAcquire fails with [ErrHeld] if too few permits are free, or if others wait.
func (m *Semaphore) TryAcquire(ctx context.Context, permits int) (*Grant, error) {
	return m.session.hold(ctx, m.claim(object{"permits": permits, "wait_ms": 0}))
}
