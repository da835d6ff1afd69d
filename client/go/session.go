package folkmoot

import (
	"context"
	"crypto/tls"
	mathrand "math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// Zxid is the number of a transaction. Fencing tokens are zxids.
type Zxid uint64

// State is the state of a session, by the client's clock.
type State string

const (
	// Active means that the cluster extends the lease.
	Active State = "active"
	// Jeopardy means that the lease ends soon. The session can become active again.
	Jeopardy State = "jeopardy"
	// LeaseExpired means that the cluster may have ended the session. If not, it becomes active again.
	LeaseExpired State = "lease-expired"
	// Ended means that the session was closed or has expired.
	Ended State = "ended"
)

var errClosed = ErrSessionEnded.because("the session was closed")

// Session is a session with the cluster. It keeps its lease, and moves to another server if its own
// fails. Its ephemeral nodes, grants and memberships end with it.
//
// The writes of its goroutines share requests, so one session is enough for a busy process. With servers of release
// 0.1.2 or earlier, it has only one write in flight.
type Session struct {
	client  *Client
	id      uint64
	header  string
	timeout time.Duration
	// mechanism is set by the opening.
	mechanism mechanism
	// home is the server to which the session returns. It is random, which spreads the clients.
	home int
	// Heartbeats and the loop's waits have connections of their own, so that they never wait for another request.
	// Use them through [Session.pools], because a renewal of the certificate replaces them with renewedPools.
	requests, heartbeats *http.Transport
	certificate          *tls.Certificate
	renewedPools         atomic.Pointer[pools]
	// acceptedPools is nil unless a server has accepted a renewed certificate, and the next heartbeat is to use it.
	acceptedPools atomic.Pointer[pools]

	ctx    context.Context
	cancel context.CancelFunc
	tasks  sync.WaitGroup
	// unused is closed when the session has ended and its tasks have returned, and finished after its close.
	unused, finished chan struct{}
	closeErr         *Error
	// shutdown is that of the session's service, or else the client's.
	shutdown *shutdown
	// isClosedByProgram is true from a call of Close on the session or its client. Its work then cannot overrun.
	isClosedByProgram atomic.Bool
	// taking ends when the session accepts no more grants and items, because it closes.
	taking     context.Context
	stopTaking context.CancelCauseFunc
	// Reads wait for the writes with an unknown outcome. A close waits for the chores: releases and takes.
	unsettled, chores backlog
	// readers has a value for each short read in flight.
	readers chan struct{}
	// waits is used only by the polls. polls_released.go has the reason why it is here.
	waits waitList
	pace  pace
	seen  lastSeen
	// listeners counts the streams and the waits.
	listeners atomic.Int64
	// signOfLife is the monotonic time of a server's last answer.
	signOfLife atomic.Int64
	// copiedPolls has a value for each poll that can have copies.
	copiedPolls chan struct{}

	// beatNow asks the mechanism for its next request, and checkNow asks watchClock for its next check.
	beatNow, checkNow signal
	// probeNow asks watchCertificate for its next check.
	probeNow signal
	// A caller has the first turn until it gives up or releases, and its requests have the second.
	callerTurns, requestTurns turns
	// A grant's guard has a turn from its reply until its release is complete.
	grantTurns turns
	// slowLinks counts the links that have failed with ErrNoAnswer since the last successful attempt.
	slowLinks atomic.Int64

	mu      sync.Mutex
	failure *Error
	link    *link
	until   deadlines
	// heartbeatFailure is the last one since the lease was extended, or nil.
	heartbeatFailure *Error
	// grantLease is the lease of all grants. It equals until, except that a close stops its extensions.
	grantLease sharedLease
	// renewed is closed and replaced when the lease is extended.
	renewed chan struct{}
	tenures map[*tenure]struct{}
	grants  []*Grant
	// grantBegun is closed and replaced when grants grows.
	grantBegun chan struct{}
	// repeats counts the further replies with a grant that has its turn.
	repeats map[Guard]int
	// releasedToken is the highest token of the grants whose turns have ended.
	releasedToken Zxid
	members       map[membership]*Member
	// owners has those whose handlers can still run.
	owners    map[*Owner]struct{}
	isClosing bool
	// closeWanted replaces the timeout of the close, unless it is nil.
	closeWanted context.Context
}

// link is the time in which a session uses one server. All its requests go there, because servers of earlier
// releases take a session away from each other.
type link struct {
	server int
	ctx    context.Context
	cancel context.CancelFunc
	// With hasFailed, the next heartbeat goes to the next server. With isHomeReady, it goes to the home.
	hasFailed, isHomeReady atomic.Bool
	// isUrgent is true once a failure has asked for an early heartbeat.
	isUrgent atomic.Bool
}

// NewSession opens a session. The context limits only the opening: the session lasts until
// [Session.Close], or until it expires.
func (c *Client) NewSession(ctx context.Context) (*Session, error) {
	return c.newSession(ctx, c.shutdown)
}

func (c *Client) newSession(ctx context.Context, limiting *shutdown) (*Session, error) {
	servers, first := c.round(0), c.newPools(c.presentCertificate(ctx))
	s := &Session{
		shutdown: limiting, unused: make(chan struct{}),
		client: c, home: servers[mathrand.N(len(servers))],
		requests: first.requests, heartbeats: first.heartbeats, certificate: first.certificate,
		finished: make(chan struct{}), renewed: make(chan struct{}),
		beatNow: newSignal(), checkNow: newSignal(), probeNow: newSignal(), grantBegun: make(chan struct{}),
		tenures: map[*tenure]struct{}{}, members: map[membership]*Member{}, owners: map[*Owner]struct{}{},
		readers: make(chan struct{}, readsAtOnce), copiedPolls: make(chan struct{}, copiedPollsAtOnce), repeats: map[Guard]int{},
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.taking, s.stopTaking = context.WithCancelCause(context.Background())
	c.mu.Lock()
	if c.ctx.Err() != nil {
		c.mu.Unlock()
		return nil, errClientClosed
	}
	c.sessions[s] = struct{}{}
	c.mu.Unlock()

	s.tasks.Add(1)
	go s.finish()
	err := s.open(ctx)
	s.tasks.Done()
	if err != nil {
		s.end(err)
		<-s.finished
		return nil, err
	}
	if pair := c.keyPair(); pair != nil {
		s.spawn(func() { s.watchCertificate(pair) })
	}
	return s, nil
}

// ID returns the number by which `folkmoot session list` and [Stat] name the session.
func (s *Session) ID() uint64 { return s.id }

// Timeout returns the silence after which the cluster ends the session.
func (s *Session) Timeout() time.Duration { return s.timeout }

// Done returns a channel that is closed when the session has ended. A client that is cut off cannot
// detect that: rely on the context of a [Grant], or on [Session.State].
func (s *Session) Done() <-chan struct{} { return s.ctx.Done() }

// Err returns nil until the session has ended, and then the reason.
func (s *Session) Err() error { return s.ended().plain() }

// State reads the clock, and returns the state.
func (s *Session) State() State {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch now := s.client.now(); {
	case s.failure != nil:
		return Ended
	case now.until(s.until.expiry) <= 0:
		return LeaseExpired
	case now.until(s.until.jeopardy) <= 0:
		return Jeopardy
	}
	return Active
}

// WaitForStateChange waits until the state differs from the given one, and returns the new one.
func (s *Session) WaitForStateChange(ctx context.Context, from State) (State, error) {
	for {
		s.mu.Lock()
		renewed := s.renewed
		s.mu.Unlock()
		if state := s.State(); state != from {
			return state, nil
		} else if state == Ended {
			return state, s.ended()
		}
		select {
		case <-renewed:
		case <-time.After(min(s.timeout/50, clockCheck)):
		case <-s.ctx.Done():
		case <-ctx.Done():
			return from, gaveUp(reasonOf(ctx), false, nil)
		}
	}
}

// timeLeft returns the times until jeopardy and until the lease ends, which can be negative.
func (s *Session) timeLeft() (jeopardy, lease time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.client.now()
	return now.until(s.until.jeopardy), now.until(s.until.expiry)
}

func (s *Session) ended() *Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failure
}

func (s *Session) end(reason *Error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failure != nil {
		return
	}
	s.failure = reason
	for held := range s.tenures {
		held.end(reason)
	}
	s.cancel()
}

// spawn runs a task for which Close waits. It returns false if the session has ended.
func (s *Session) spawn(task func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.spawnLocked(task)
}

func (s *Session) spawnLocked(task func()) bool {
	if s.failure != nil {
		return false
	}
	s.tasks.Go(task)
	return true
}

// within returns a context that also ends with the session, and after a time.
func (s *Session) within(caller context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	both, cancelBoth := either(caller, s.ctx)
	ctx, cancel := context.WithTimeout(both, limit)
	return ctx, func() { cancel(); cancelBoth() }
}

// interrupted returns the error of a call without an effect, whose context or session has ended.
func (s *Session) interrupted(ctx context.Context, last *Error) *Error {
	if err := s.ended(); err != nil {
		return err
	}
	return gaveUp(reasonOf(ctx), false, last)
}

func (s *Session) currentLink() *link {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.link
}

// move replaces a link, unless the session has left it already. It aborts the link's requests, which their
// callers then repeat.
func (s *Session) move(from *link, server int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.link != from {
		return
	}
	if from != nil {
		from.cancel()
	}
	s.link = &link{server: server % len(s.client.endpoints())}
	s.link.ctx, s.link.cancel = context.WithCancel(s.ctx)
}

// nextLink returns the link for the next request that extends the lease, and first makes a move that is due.
func (s *Session) nextLink() *link {
	if link := s.currentLink(); link.isHomeReady.Load() {
		s.move(link, s.home)
	} else if link.hasFailed.Load() && s.client.serverCount() > 1 {
		s.move(link, s.client.serverAfter(link.server))
	}
	s.reconnectIfRenewed()
	return s.currentLink()
}

// attempt sends a request of the session to its server. After a failure, it leaves the move to the
// heartbeats: if other requests could abort those, an overload would end the session.
func (s *Session) attempt(caller context.Context, r request, patience time.Duration) response {
	link := s.currentLink()
	ctx, cancel := either(link.ctx, caller)
	defer cancel()
	r.session = s.header
	result := s.sendOrdinary(ctx, link.server, r, patience)
	s.seen.record(result)
	if result.isReply() {
		s.client.recordRecovery()
	}
	if result.err == nil || result.isReply() {
		s.recordSignOfLife()
		s.slowLinks.Store(0)
	} else if result.isServerFailure() && ctx.Err() == nil {
		s.noticeFailure(link, result.err)
	}
	s.noticeEnd(result)
	return result
}

// noticeFailure asks for a move to the next server. Each move is a write, which adds to an overload. So
// once all servers were too slow, the move waits for the next regular heartbeat.
func (s *Session) noticeFailure(link *link, err *Error) {
	isSlow := err.Code == ErrNoAnswer
	if !link.hasFailed.Swap(true) && isSlow {
		s.slowLinks.Add(1)
	}
	isOverload := isSlow && s.slowLinks.Load() >= int64(s.client.serverCount())
	if !isOverload && !link.isUrgent.Swap(true) {
		s.beatNow.raise()
	}
}

func (s *Session) noticeEnd(result response) {
	// A plugin can reject a call with any code.
	if result.err != nil && result.err.Code == ErrSessionEnded && !result.isReply() {
		s.end(ErrSessionEnded.because("the session has expired, with its grants: open another one"))
	}
}
