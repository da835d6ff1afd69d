package folkmoot

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// A wait for a grant can time out because others hold it, or because of an outage. Programs skip their work after
// the first, and must not do so after the second.

// answer is the arrival of the cluster's first reply to a request for a grant. The zero value never arrives.
type answer struct {
	arrived <-chan struct{}
	record  func()
	// hasWait is true while the request waits in the cluster.
	hasWait *atomic.Bool
	// due is the time until which a missing answer is no outage. The callers in one line share it. It has nil until
	// an answered caller has ended its turn.
	due *atomic.Pointer[instant]
}

func newAnswer() answer {
	arrived := make(chan struct{})
	return answer{arrived, sync.OnceFunc(func() { close(arrived) }), new(atomic.Bool), new(atomic.Pointer[instant])}
}

// next returns the answer for the next caller in the same line.
func (a answer) next() answer {
	next := newAnswer()
	next.due = a.due
	return next
}

func (a answer) hasArrived() bool { return isClosed(a.arrived) }

// excuseNext precedes the end of a turn. The next caller must await the release and send its own request, so a
// contended lock is often without an answer. Unless this caller has met an outage, the cluster gets time for that.
func (s *Session) excuseNext(own answer) {
	if own.hasArrived() && s.isAnswering(own.hasWait.Load()) {
		own.due.Store(new(s.client.now().add(min(s.client.eventQuiet, s.client.config.RequestTimeout))))
	}
}

// isExcused reports whether an answer is still within the time of [Session.excuseNext].
func (s *Session) isExcused(a answer) bool {
	if a.due == nil {
		return false
	}
	due := a.due.Load()
	return due != nil && s.client.now().until(*due) > 0
}

// isAnswering reports whether the cluster answers the heartbeats. A wait in the cluster shows an outage sooner.
func (s *Session) isAnswering(hasWait bool) bool {
	return s.State() == Active && !(hasWait && s.isSilent())
}

// explainTimeout marks a timeout as an outage, unless the cluster has answered the request or the one just before it in
// its line, and still answers.
func (s *Session) explainTimeout(err error, first answer, hasWait bool) error {
	if !first.hasArrived() && !s.isExcused(first) || !s.isAnswering(hasWait) {
		return asOutage(err)
	}
	if failure, ok := err.(*Error); ok && failure.Code == ErrNoAnswer && errors.Is(err, context.DeadlineExceeded) {
		explained := *failure
		explained.Message = "the time limit has passed while others hold or await the grant: wait longer, or try again later"
		return &explained
	}
	return err
}

// asOutage marks a timeout as an outage, and returns other errors unchanged.
func asOutage(err error) error {
	if failure, ok := err.(*Error); ok && failure.Code == ErrNoAnswer && errors.Is(err, context.DeadlineExceeded) {
		return unanswered(failure)
	}
	return err
}

// unanswered returns a copy of an error that also matches ErrNoServerReachable.
func unanswered(err *Error) *Error {
	marked := *err
	if marked.Cause != ErrNoServerReachable {
		marked.Cause = ErrNoServerReachable
		marked.Message = "the cluster does not answer, so the grant can be free: " + err.Message
	}
	return &marked
}

// eventQuiet is the silence after which a session that watches or waits wants a sign of life from its server.
// The server has half as long to give it.
const eventQuiet = 2 * time.Second

func (s *Session) recordSignOfLife() { s.signOfLife.Store(int64(s.client.now().monotonic)) }

// isSilent reports whether a sign of life is overdue. It is meaningful only for a session that has a wait.
func (s *Session) isSilent() bool {
	// Without probes and brief polls, a healthy server is silent from one heartbeat to the next.
	if s.client.mayBeBalanced() && s.seen.Load() == 0 {
		return false
	}
	return s.client.now().monotonic-time.Duration(s.signOfLife.Load()) > 2*s.client.eventQuiet
}
