package folkmoot

import (
	"context"
	"io"
	"time"
)

// progressKey is the key of the function that restarts the timeouts of a large read.
type progressKey struct{}

// withTimeout is like [context.WithTimeoutCause]. For a large read, the time begins again whenever a part of
// the response arrives.
func (r request) withTimeout(parent context.Context, limit time.Duration, cause error) (context.Context, context.CancelFunc) {
	if !r.isLarge {
		return context.WithTimeoutCause(parent, limit, cause)
	}
	ctx, cancel := context.WithCancelCause(parent)
	timer := time.AfterFunc(limit, func() { cancel(cause) })
	restartOuter, hasOuter := parent.Value(progressKey{}).(func())
	restart := func() {
		timer.Reset(limit)
		if hasOuter {
			restartOuter()
		}
	}
	return timedContext{context.WithValue(ctx, progressKey{}, restart)}, func() { timer.Stop(); cancel(nil) }
}

// timedContext reports a timeout as the contexts with a deadline do, and not as a cancellation.
type timedContext struct{ context.Context }

func (c timedContext) Err() error {
	if context.Cause(c.Context) == context.DeadlineExceeded {
		return context.DeadlineExceeded
	}
	return c.Context.Err()
}

// reportingProgress returns a reader that restarts the context's timeouts, if it belongs to a large read.
func reportingProgress(ctx context.Context, body io.Reader) io.Reader {
	if restart, ok := ctx.Value(progressKey{}).(func()); ok {
		return progressReader{body, restart}
	}
	return body
}

type progressReader struct {
	from    io.Reader
	restart func()
}

func (r progressReader) Read(into []byte) (int, error) {
	count, err := r.from.Read(into)
	if count > 0 {
		r.restart()
	}
	return count, err
}
