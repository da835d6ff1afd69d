package folkmoot

import (
	"context"
	"io"
	"time"
)

// progressKey is the key of the function that restarts the timeouts of a large read.
type progressKey struct{}

// withTimeout is like [context.WithTimeout]. For a large read, the time begins again whenever a part of
// the response arrives.
func (r request) withTimeout(parent context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	if !r.isLarge {
		return context.WithTimeout(parent, limit)
	}
	ctx, cancel := context.WithCancelCause(parent)
	timer := time.AfterFunc(limit, func() { cancel(context.DeadlineExceeded) })
	return timedContext{onProgress(ctx, func() { timer.Reset(limit) })}, func() { timer.Stop(); cancel(nil) }
}

// withPatience is like withTimeout, for one attempt. The context ends with errSilence, by a [silenceTimer].
func (r request) withPatience(parent context.Context, patience time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	ctx, silence := afterSilence(ctx, patience, func() { cancel(errSilence) })
	if r.isLarge {
		ctx = onProgress(ctx, func() { silence.restart(patience) })
	} else {
		ctx = announcedContext{ctx, time.Now().Add(patience)}
	}
	return timedContext{ctx}, func() { silence.stop(); cancel(nil) }
}

// onProgress adds a timeout to those that the parts of a response restart.
func onProgress(parent context.Context, restart func()) context.Context {
	restartOuter, hasOuter := parent.Value(progressKey{}).(func())
	return context.WithValue(parent, progressKey{}, func() {
		restart()
		if hasOuter {
			restartOuter()
		}
	})
}

// timedContext reports a timeout as the contexts with a deadline do, and not as a cancellation.
type timedContext struct{ context.Context }

func (c timedContext) Err() error {
	if cause := context.Cause(c.Context); cause == context.DeadlineExceeded || cause == errSilence {
		return context.DeadlineExceeded
	}
	return c.Context.Err()
}

// announcedContext shows the patience of an attempt to [Config.WrapTransport]. On a new connection, it ends later.
type announcedContext struct {
	context.Context
	deadline time.Time
}

func (c announcedContext) Deadline() (time.Time, bool) {
	if outer, ok := c.Context.Deadline(); ok && outer.Before(c.deadline) {
		return outer, true
	}
	return c.deadline, true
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
