package folkmoot

import (
	"context"
	"sync"
	"sync/atomic"
)

// errand is work that continues when its callers give up.
type errand struct {
	once sync.Once
	done chan struct{}
	err  *Error
	// replied ends with the first reply. Reads wait only for that, because a plugin can refuse for ever.
	replied    context.Context
	endReplied context.CancelFunc
	// refusal is the first error in a reply, or nil.
	refusal atomic.Pointer[Error]
}

func (e *errand) onReply(reply response) {
	e.refusal.CompareAndSwap(nil, reply.err)
	e.endReplied()
}

// start runs the work, unless an earlier call has done so.
func (e *errand) start(s *Session, work func() *Error) {
	e.once.Do(func() {
		e.done = make(chan struct{})
		e.replied, e.endReplied = context.WithCancel(s.ctx)
		s.chores.add(e.replied)
		if !s.spawn(func() { e.err = work(); e.endReplied(); close(e.done) }) {
			e.err = s.ended()
			close(e.done)
		}
	})
}

// wait returns the result of the work, which must have been started.
func (e *errand) wait(ctx context.Context) *Error {
	select {
	case <-e.done:
	case <-ctx.Done():
	}
	select {
	case <-e.done:
		return e.err
	default:
		return gaveUp(reasonOf(ctx), true, nil)
	}
}

// run starts the work, which is an ending step, and waits for at most the request timeout.
func (e *errand) run(ctx context.Context, s *Session, work func() *Error) *Error {
	e.start(s, work)
	ctx, cancel := context.WithTimeout(ctx, s.client.config.RequestTimeout)
	defer cancel()
	step, done := s.endingStep(ctx)
	defer done()
	defer s.unsettled.add(e.replied)
	return e.wait(step)
}

// backlog is a set of unfinished work. Each context ends with its work.
type backlog struct {
	mu   sync.Mutex
	open map[context.Context]struct{}
}

func (b *backlog) add(work context.Context) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open == nil {
		b.open = map[context.Context]struct{}{}
	}
	b.open[work] = struct{}{}
	context.AfterFunc(work, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.open, work)
	})
}

// begin adds work, and returns the function that ends it.
func (b *backlog) begin() func() {
	work, end := context.WithCancel(context.Background())
	b.add(work)
	return end
}

// ends returns the ends of the present work.
func (b *backlog) ends() (ends []<-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for work := range b.open {
		ends = append(ends, work.Done())
	}
	return ends
}

// wait waits for the present work, but not for later work. It returns false if the context ends first.
func (b *backlog) wait(ctx context.Context) bool {
	for _, end := range b.ends() {
		select {
		case <-end:
		case <-ctx.Done():
			return false
		}
	}
	return true
}
