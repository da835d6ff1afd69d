package folkmoot

import (
	"context"
	"errors"
	"time"
)

const (
	servicePauseFirst = 100 * time.Millisecond
	servicePauseLast  = 4 * time.Second
	// An operator takes long, and the handshakes of a refused fleet would overload the servers meanwhile.
	servicePauseForOperator = 30 * time.Second
	// After work that has lasted for serviceSteady, the pauses are short again.
	serviceSteady = 30 * time.Second
)

// Run calls work with a session, and again with a new one whenever that has expired. It returns nil after
// the context has ended, or when the work is done while its session lives.
//
// The work must return when its own context ends, which that does with ctx and with the session. Only then
// does Run close the session, so two calls never overlap. The pauses between them grow from 0.1 to 4 s,
// or to 30 s after errors that need an operator. A close waits until the lease ends, or for a second.
//
// The work also runs again after an error that time, a new session or an operator can cure, as the manual's
// table of errors defines. Run logs these. It returns any other error of the work while its session lives, and
// an error of its first [Client.NewSession] that is not retryable.
func (c *Client) Run(ctx context.Context, work func(context.Context, *Session) error) error {
	var pause servicePause
	for hadSession := false; ctx.Err() == nil; {
		session, err := c.NewSession(ctx)
		began := time.Now()
		if err == nil {
			hadSession = true
			var repeats bool
			if repeats, err = runOnce(ctx, session, work); !repeats {
				return err
			}
		}
		switch {
		case ctx.Err() != nil:
		case c.ctx.Err() != nil:
			return errClientClosed
		case !hadSession && !isCurable(err, false):
			return err
		default:
			c.report("trying again with a new session", "error", err)
			pause.wait(ctx, c, began, err)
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
	case <-c.after(jitter(p.last / 2)):
	case <-c.ctx.Done():
	case <-ctx.Done():
	}
}

// runOnce calls the work, and closes its session. If the work can run again, the error is the reason.
func runOnce(service context.Context, s *Session, work func(context.Context, *Session) error) (repeats bool, _ error) {
	// After an error, the session expires.
	defer s.Close()
	defer s.closesWithinLease.Store(true)
	ctx, cancel := either(service, s.ctx)
	defer cancel()
	err := work(ctx, s)
	if ended := s.ended(); ended != nil && ended != errClosed {
		// A cancellation is only the effect of that end.
		if err == nil || errors.Is(err, context.Canceled) {
			return true, ended
		}
		return true, err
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
	var failure *Error
	return errors.As(err, &failure) && failure.Retryable
}
