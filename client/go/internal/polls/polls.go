// Package polls is a session's mechanism for clusters that lack the route /v1/session/sync. Heartbeats, writes and
// each wait are separate requests. It exists only for those clusters, so it gets no new features.
//
// This package decides when to send a request, and whether to repeat it. Its [Host] has the connections, the lease,
// the grants and the members.
package polls

import (
	"context"
	"time"
)

// Host is the session for which the polls work.
type Host interface {
	Status() Status
	// Ended returns nil until the session has ended, and then the reason.
	Ended() *Error
	End(reason *Error)
	// Interrupted returns the error of a call without an effect, whose context or session has ended.
	Interrupted(ctx context.Context) *Error

	// Heartbeat sends one heartbeat, and applies its response. After a failure, it prepares the move to another server.
	Heartbeat(patience time.Duration) Beat
	// Ping reports whether a server answers at all.
	Ping(ctx context.Context, server int) bool
	// Link returns the session's present server.
	Link() Link

	// Attempts returns a function for the attempts of one request. The first waits for at most patience beyond the
	// request's Wait.
	Attempts(patience time.Duration) Sender
	// Insist executes a write that frees something, and repeats it after temporary refusals.
	Insist(r Request)
	// BeginWait counts a wait until its end. The channel is closed when the wait may keep a connection.
	BeginWait() (mayBlock <-chan struct{}, end func())
}

// Config has the properties of a session that never change.
type Config struct {
	// Ctx ends with the session.
	Ctx   context.Context
	Clock Clock
	// Timeout is the session's. RequestTimeout limits a call, and Patience one attempt of it.
	Timeout, RequestTimeout, Patience time.Duration
	// EventQuiet is the silence after which a session that watches or waits wants a sign of life.
	EventQuiet time.Duration
	// LearnsServers is true if the number of servers can grow.
	LearnsServers bool
	// BeatNow receives the host's demands for an early heartbeat.
	BeatNow <-chan struct{}
	// Readers has a value for each short read in flight.
	Readers chan struct{}
}

// Status has the properties of a session that change.
type Status struct {
	Servers int
	// MayBeBalanced is true if each attempt can reach another server.
	MayBeBalanced bool
	// HasSeen is true if the servers send Folkmoot-Seen.
	HasSeen  bool
	IsActive bool
	// IsListening is true while the session has a stream or a wait.
	IsListening bool
	Waits       int
	// Renewed is closed at the next extension of the lease.
	Renewed <-chan struct{}
}

// Clock is the clock of the lease, which continues while the machine is suspended.
type Clock interface {
	Start() Stopwatch
	After(d time.Duration) <-chan time.Time
}

// Stopwatch measures from one reading of a [Clock].
type Stopwatch interface {
	Elapsed() time.Duration
	// Left returns the rest of a duration, which can be negative.
	Left(of time.Duration) time.Duration
}

// Polls sends the requests of one session.
type Polls struct {
	host Host
	Config
	// number is the next write's. A writer takes it out of the channel until its outcome is certain.
	number chan uint64
}

// New returns the polls of a session that has just opened.
func New(host Host, config Config, firstNumber uint64) *Polls {
	p := &Polls{host: host, Config: config, number: make(chan uint64, 1)}
	p.number <- firstNumber
	return p
}

// sleep returns false if the context has ended.
func (p *Polls) sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-p.Clock.After(duration):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
