package folkmoot

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"
)

const (
	servicePauseFirst = 100 * time.Millisecond
	servicePauseLast  = 4 * time.Second
	// After work that has lasted for serviceSteady, the pauses are short again.
	serviceSteady = 30 * time.Second
)

// Run calls work with a session, and again with a new one whenever that has expired. It returns nil after
// the context has ended, or when the work is done while its session lives.
//
// The work must return when its own context ends, which that does with ctx and with the session. Only then
// does Run close the session, so two calls never overlap. The pauses between them grow from 0.1 to 4 s.
//
// The work also runs again after an error that a new session can cure: an outage, an unknown outcome, a
// lost grant, a watch that has ended, or a member's id that is still in use. [Config.Logger] receives
// these. Run returns any other error of the work while its session lives, and an error of
// [Client.NewSession] that is not retryable.
func (c *Client) Run(ctx context.Context, work func(context.Context, *Session) error) error {
	for pause := servicePauseFirst; ctx.Err() == nil; pause = min(2*pause, servicePauseLast) {
		session, err := c.NewSession(ctx)
		if err == nil {
			began := time.Now()
			var repeats bool
			if repeats, err = runOnce(ctx, session, work); !repeats {
				return err
			}
			if time.Since(began) >= serviceSteady {
				pause = servicePauseFirst
			}
		} else if ctx.Err() == nil && !canRetry(err) {
			return err
		}
		if ctx.Err() == nil {
			c.warn("trying again with a new session", "error", err)
			select {
			case <-c.after(jitter(pause / 2)):
			case <-ctx.Done():
			}
		}
	}
	return nil
}

// runOnce calls the work, and closes its session. If the work can run again, the error is the reason.
func runOnce(service context.Context, s *Session, work func(context.Context, *Session) error) (repeats bool, _ error) {
	// After an error, the session expires.
	defer s.Close()
	ctx, cancel := either(service, s.ctx)
	defer cancel()
	err := work(ctx, s)
	if ended := s.ended(); ended != nil && ended != errClosed {
		return true, cmp.Or(err, ended.plain())
	}
	is := func(target error) bool { return err != nil && errors.Is(err, target) }
	if is(service.Err()) || is(context.Cause(service)) {
		return false, nil
	}
	return isCurable(err), err
}

func isCurable(err error) bool {
	is := func(target error) bool { return errors.Is(err, target) }
	// The Err of a grant or a partition is context.Canceled.
	canPass := slices.ContainsFunc(curable, is) || is(context.Canceled)
	// An unreadable reply has an unknown outcome, but the next one is no better.
	return canRetry(err) || canPass && !is(ErrBadReply)
}

func canRetry(err error) bool {
	var failure *Error
	return errors.As(err, &failure) && failure.Retryable
}
