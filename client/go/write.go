package folkmoot

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

// write is a numbered write, which can outlive its caller: once it may have reached a server, it must be
// repeated until it has a reply, because its number cannot be used for another one (rule R10).
type write struct {
	request
	// wanted ends when the caller gives up. The write is then dropped if possible, and its wait cancelled.
	wanted context.Context
	// isOwed keeps the write from being dropped.
	isOwed bool
	// isWaiting is raised when the call waits in the cluster. It can be nil.
	isWaiting signal

	mu            sync.Mutex
	mayHaveEffect bool
	// hasResult is true once the result is on its way to the caller.
	hasResult bool
	last      *Error
}

// write executes a request, and waits for its result. If the caller does not get the result because it
// has given up, undo gets it, and the request counts as one without an effect. undo can be nil.
func (s *Session) write(ctx context.Context, r request, undo func(response)) response {
	return s.writeWith(ctx, r, undo, s.mechanism.execute)
}

// writeWith is like write, with a function in place of [mechanism.execute].
func (s *Session) writeWith(ctx context.Context, r request, undo func(response), execute func(*write, func(response))) response {
	abandoned := func(result response) {
		if undo != nil {
			undo(result)
		}
	}
	if ctx.Err() != nil {
		result := response{isAbandoned: true, err: s.interrupted(ctx, nil)}
		abandoned(result)
		return result
	}
	wanted, giveUp := context.WithCancel(context.Background())
	defer giveUp()
	w := &write{request: r, wanted: wanted, isWaiting: newSignal()}
	// Without a buffer, exactly one side has the result.
	results := make(chan response)
	decided, decide := context.WithCancel(s.ctx)
	isStarted := s.spawn(func() {
		execute(w, func(result response) {
			decide()
			select {
			case results <- result:
			case <-wanted.Done():
				abandoned(result)
			}
		})
	})
	if !isStarted {
		return response{err: s.ended()}
	}
	timeout := time.After(s.client.config.RequestTimeout)
	var reason error
	for reason == nil {
		select {
		case result := <-results:
			return result
		case <-w.isWaiting:
			timeout = nil
		case <-ctx.Done():
			reason = reasonOf(ctx)
		case <-timeout:
			reason = context.DeadlineExceeded
		}
	}
	w.mu.Lock()
	if w.hasResult && undo == nil {
		// One response can have the result, and end the caller's grant, as after the deletion of the grant's node.
		w.mu.Unlock()
		return <-results
	}
	defer w.mu.Unlock()
	giveUp()
	if w.mayHaveEffect && undo == nil {
		s.unsettled.add(decided)
	}
	return response{isAbandoned: true, err: gaveUp(reason, w.mayHaveEffect && undo == nil, w.last)}
}

// bugPause is long, because each panic costs the leader the instances of all plugins.
const bugPause = 5 * time.Second

// insist executes a write that frees something, and repeats it after temporary refusals. The context only
// cancels its wait.
func (s *Session) insist(wanted context.Context, r request) (result response) {
	var pause retry.Backoff
	faults := 0
	for {
		s.mechanism.execute(&write{request: r, wanted: wanted, isOwed: true}, func(reply response) { result = reply })
		if r.hasOutcome && result.err != nil && result.err.Code == ErrPluginFault {
			if faults++; faults == outcomeFaultsMax {
				return result
			}
		}
		if !s.pauseAfter(s.ctx, result, &pause) {
			return result
		}
	}
}

// pauseAfter waits until a request can be repeated after a temporary refusal. It returns false for any other
// result, and if the context ends.
func (s *Session) pauseAfter(ctx context.Context, result response, pause *retry.Backoff) bool {
	// A bug of the leader may depend on the state, or be gone with the next leader.
	if isBug := result.isReply() && result.status == http.StatusInternalServerError; isBug {
		return s.sleep(ctx, retry.Jitter(bugPause))
	}
	isTemporary := result.isReply() && result.err != nil && (result.err.Retryable || result.err.Code == ErrPluginFault)
	return isTemporary && s.sleep(ctx, pause.Next(retryPause))
}
