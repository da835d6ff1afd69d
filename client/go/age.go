package folkmoot

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// A server sends something within these times, which include a second for the way.
const (
	watchQuiet = 16 * time.Second
	mapQuiet   = 11 * time.Second
)

// leaderlessNotice is the time that a server can need to report that it has no leader.
const leaderlessNotice = 15 * time.Second

// freshness records when a stream was last current. The context of a feed carries it to the feed's streams.
type freshness struct {
	client  *Client
	session atomic.Pointer[Session]
	// onFailure gets the errors after which a stream continues. It can be nil.
	onFailure func(*Error)

	mu        sync.Mutex
	confirmed instant
	// quiet is the silence for which the stream counts as current. It is 0 while the stream is broken, or
	// catches up.
	quiet time.Duration
}

type freshnessKey struct{}

func (s *Session) freshnessIn(ctx context.Context) *freshness {
	if f, ok := ctx.Value(freshnessKey{}).(*freshness); ok {
		return f
	}
	return &freshness{client: s.client}
}

// confirm records that the stream has caught up.
func (f *freshness) confirm(quiet time.Duration) { f.confirmAt(f.client.now(), quiet) }

func (f *freshness) confirmAt(at instant, quiet time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.confirmed, f.quiet = at, quiet
}

// lag records that the cluster can have further changes.
func (f *freshness) lag() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.quiet = 0
}

// prolong records a sign of life, which counts only after the stream has caught up.
func (f *freshness) prolong() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.quiet > 0 {
		f.confirmed = f.client.now()
	}
}

// interrupt records the end of a connection.
func (f *freshness) interrupt(err *Error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := f.client.now()
	if f.quiet > 0 && err.Code == ErrNoLeader && -now.until(f.confirmed) < leaderlessNotice {
		f.confirmed = now.add(-leaderlessNotice)
	}
	f.quiet = 0
}

// Age returns how old the received state may be. It is 0 while the stream is connected, has caught up and
// shows signs of life, and the session is active. Otherwise it is the time since the last such evidence.
func (f *feed) Age() (age time.Duration) {
	s := f.fresh.session.Load()
	if s.State() != Active {
		s.mu.Lock()
		age = s.timeout*2/3 - s.client.now().until(s.until.jeopardy)
		s.mu.Unlock()
	}
	f.fresh.mu.Lock()
	defer f.fresh.mu.Unlock()
	if silence := -s.client.now().until(f.fresh.confirmed); silence > f.fresh.quiet {
		age = max(age, silence)
	}
	return age
}
