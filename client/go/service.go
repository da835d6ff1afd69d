package folkmoot

import (
	"context"
	"errors"
	"time"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

const (
	servicePauseFirst = 100 * time.Millisecond
	servicePauseLast  = 4 * time.Second
	// An operator takes long, and the handshakes of a refused fleet would overload the servers meanwhile.
	servicePauseForOperator = 30 * time.Second
	// After work that has lasted for serviceSteady, the pauses are short again.
	serviceSteady = 30 * time.Second
)

// Run calls work with a session, and again with a new one whenever that has expired. It returns nil when the
// work is done while its session lives.
//
// The work must return when its own context ends, which that does at a shutdown and with the session. Only then
// does Run close the session, so two calls never overlap. The pauses between them grow from 0.1 to 4 s,
// or to 30 s after errors that need an operator. Work that continues for a second after its session has ended is
// logged as an error, unless the program has closed that session: see [Config.ExitOnOverrun].
//
// The work also runs again after an error that time, a new session or an operator can cure, as the manual's
// table of errors defines. Run logs these, and any error after the session's end. It logs repeated failures to open a
// session only once. It returns any other error of the work, and an error of its first [Client.NewSession] that is not
// retryable.
//
// A shutdown begins with the end of ctx. Run then returns nil, unless the work returns an error that is neither
// curable nor a cancellation while its session lives. It waits for the cluster for at most [Config.ShutdownTimeout].
//
// After [Client.Close], Run fails with [ErrSessionEnded] where it would call the work again.
func (c *Client) Run(ctx context.Context, work func(context.Context, *Session) error) error {
	overruns := c.newOverruns("Run")
	return c.repeat(ctx, func(ctx context.Context, s *Session) error {
		defer overruns.watch(ctx, s.ctx, s.isClosedByProgram.Load)()
		return work(ctx, s)
	})
}

// repeat is Run for work that watches its overruns itself.
func (c *Client) repeat(ctx context.Context, work func(context.Context, *Session) error) error {
	return c.serve(ctx, func(service context.Context, s *Session) (bool, error) { return runOnce(service, s, work) })
}

// serviceAttempt is the work of a service in one session. The context ends at the shutdown. If the work can run again,
// the error is the reason.
type serviceAttempt func(service context.Context, s *Session) (repeats bool, _ error)

// serve is the loop of all services. It makes each attempt in a new session.
func (c *Client) serve(caller context.Context, try serviceAttempt) error {
	shutdown, returned := c.newServiceShutdown(caller)
	defer returned()
	service := context.WithValue(caller, shutdownKey{}, shutdown)
	var former formerSessions
	defer func() { former.finish(shutdown.hasBegun()) }()
	tryAndClose := func(s *Session) (repeats bool, _ error) {
		defer former.add(s)
		return try(service, s)
	}
	var pause servicePause
	// unopened is the error of the last opening, or nil if that has succeeded.
	var unopened error
	for hadSession := false; service.Err() == nil; {
		session, err := c.newSession(service, shutdown)
		began := time.Now()
		if err == nil {
			hadSession, unopened = true, nil
			var repeats bool
			if repeats, err = tryAndClose(session); !repeats {
				return err
			}
			former[len(former)-1:].await(time.After(closeHeadStart))
		}
		switch {
		case service.Err() != nil:
		case c.ctx.Err() != nil:
			return errClientClosed
		case !hadSession && !isCurable(err, false):
			return err
		default:
			// An outage is logged once, and again if it turns into a refusal, or back.
			if unopened == nil || needsOperator(err) != needsOperator(unopened) {
				c.report("trying again with a new session", "error", err)
			}
			if session == nil {
				unopened = err
			}
			pause.wait(service, c, began, err)
		}
	}
	return nil
}

// servicePause is the growing pause between the attempts of a service or a local copy.
type servicePause struct{ last time.Duration }

func (p *servicePause) wait(ctx context.Context, c *Client, attemptBegan time.Time, err error) {
	if time.Since(attemptBegan) >= serviceSteady {
		p.last = 0
	}
	limit := servicePauseLast
	if needsOperator(err) {
		limit = servicePauseForOperator
	}
	p.last = min(max(2*p.last, servicePauseFirst), limit)
	select {
	case <-c.after(retry.Jitter(p.last / 2)):
	case <-c.ctx.Done():
	case <-ctx.Done():
	}
}

// runOnce is the attempt for work that must stop when its session ends.
func runOnce(service context.Context, s *Session, work func(context.Context, *Session) error) (repeats bool, _ error) {
	ctx, cancel := either(service, s.ctx)
	defer cancel()
	return judge(service, s, work(ctx, s))
}

// continueAfterLoss is the result of an attempt whose work a loss has stopped. The stop can cause any error, such
// as that of a killed command.
func (c *Client) continueAfterLoss(loss, result error) (repeats bool, _ error) {
	if result != nil && !errors.Is(result, context.Canceled) && !errors.Is(result, loss) {
		c.report("the work has failed after a loss", "loss", loss, "error", result)
	}
	return true, loss
}

// judge is the result of an attempt that has ended with this error, which can be nil.
func judge(service context.Context, s *Session, err error) (repeats bool, _ error) {
	if ended := s.ended(); ended != nil && ended != errClosed {
		return s.client.continueAfterLoss(ended, err)
	}
	is := func(target error) bool { return err != nil && errors.Is(err, target) }
	if is(service.Err()) || is(context.Cause(service)) {
		return false, nil
	}
	return isCurable(err, true), err
}

// isCurable reports whether another attempt can succeed without a change of the program.
func isCurable(err error, awaitsOperator bool) bool {
	for code, by := range cures {
		// An unreadable reply matches the unknown outcome too, but has a row of its own.
		matches := errors.Is(err, Code(code)) && (Code(code) != ErrOutcomeUnknown || !errors.Is(err, ErrBadReply))
		if matches && (by == byNewSession || awaitsOperator) {
			return true
		}
	}
	// The Err of a grant or a partition is context.Canceled.
	return canRetry(err) || errors.Is(err, context.Canceled)
}

// needsOperator includes a refused certificate, which has no code of its own.
func needsOperator(err error) bool {
	return !isCurable(err, false) && (isCurable(err, true) || errors.Is(err, ErrNoServerReachable))
}

func canRetry(err error) bool {
	failure, ok := errors.AsType[*Error](err)
	return ok && failure.Retryable
}
