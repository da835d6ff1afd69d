package folkmoot

import (
	"context"
	"sync"
	"time"
)

// replica is the common part of local copies.
type replica struct {
	feed
	client *Client
	// subject names the copy in the log.
	subject string
	hasData bool
	// age is the copy's Age.
	age     func() time.Duration
	outages outages
	changed signal
	mu      sync.RWMutex
	zxid    Zxid
}

// Changed returns a channel that has a value if the copy has changed since the last one was received. It
// is closed when the copy gets no more updates: then check Err.
func (r *replica) Changed() <-chan struct{} { return r.changed }

// Zxid returns the last transaction that the copy reflects.
func (r *replica) Zxid() Zxid {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.zxid
}

// updatedLocked announces an update. The first one is no change.
func (r *replica) updatedLocked(zxid Zxid, isChanged bool) {
	if isChanged && r.hasData {
		r.changed.raise()
	}
	r.zxid, r.hasData = zxid, true
	r.begun.raise()
}

// updater reads a whole copy, and updates it until an error or the end of the context.
type updater func(context.Context, *Session) *Error

// open starts the updates, and waits for the first. They end with the context and the session own. If that is
// nil, they use the client's sessions, and end with the client.
func (r *replica) open(ctx context.Context, c *Client, own *Session, subject string, update updater) *Error {
	r.client, r.subject, r.changed = c, subject, newSignal()
	if r.age == nil {
		r.age = r.Age
	}
	if own != nil {
		return r.start(ctx, own, func(ctx context.Context) *Error { return r.keep(ctx, own, update) }, func() { close(r.changed) })
	}
	running := r.prepare(c.ctx, c, nil)
	go func() {
		defer close(r.changed)
		defer close(r.done)
		defer r.cancel()
		if r.err = r.keep(context.WithValue(running, freshnessKey{}, r.fresh), nil, update); c.ctx.Err() != nil {
			r.err = errClientClosed
		}
	}()
	select {
	case <-r.begun:
		return nil
	case <-r.done:
		return r.err
	case <-ctx.Done():
		r.Close()
		return gaveUp(reasonOf(ctx), false, nil)
	}
}

// keep repeats the updater after every error, once the copy has data.
func (r *replica) keep(ctx context.Context, own *Session, update updater) *Error {
	r.fresh.onFailure = r.report
	watching, stopWatching := context.WithCancel(ctx)
	// The watcher logs, which it must not do after Close has returned.
	var watcher sync.WaitGroup
	watcher.Go(func() { r.watchAge(watching) })
	defer watcher.Wait()
	defer stopWatching()
	if own != nil {
		defer r.reportEnd(own)
	}
	for pause := new(servicePause); ctx.Err() == nil; {
		began := time.Now()
		err := r.attempt(ctx, own, update)
		if ctx.Err() != nil || own != nil && own.ctx.Err() != nil {
			break
		}
		if !r.hasData && !isCurable(err, false) {
			return err
		}
		r.report(err)
		pause.wait(ctx, r.client, began, err.plain())
	}
	return nil
}

func (r *replica) attempt(ctx context.Context, s *Session, update updater) *Error {
	if s == nil {
		var err error
		if s, err = r.client.Session(ctx); err != nil {
			return err.(*Error)
		}
		r.fresh.session.Store(s)
	}
	ctx, cancel := either(ctx, s.ctx)
	defer cancel()
	if err := update(ctx, s); err != nil {
		s.pools().requests.CloseIdleConnections()
		return err
	}
	return s.ended()
}
