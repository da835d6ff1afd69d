package folkmoot

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

const (
	// pollPatience is the longest time for which one request waits for the result of a wait.
	pollPatience = 20 * time.Second
	// pollsAtOnce is the number of a session's waits that keep a connection. They are the oldest, which
	// usually end first. The others check for their results from time to time.
	pollsAtOnce = 64
	// checkSpacing is the least average time between those checks in a session.
	checkSpacing = 2 * time.Millisecond
)

// waitList has a channel for each wait, from the oldest on. The first pollsAtOnce are closed.
type waitList struct {
	mu     sync.Mutex
	places []chan struct{}
}

func (l *waitList) enter() chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	place := make(chan struct{})
	if l.places = append(l.places, place); len(l.places) <= pollsAtOnce {
		close(place)
	}
	return place
}

func (l *waitList) leave(place chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.Index(l.places, place)
	if l.places = slices.Delete(l.places, i, i+1); i < pollsAtOnce && len(l.places) >= pollsAtOnce {
		close(l.places[pollsAtOnce-1])
	}
}

func (l *waitList) isEmpty() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.places) == 0
}

func (l *waitList) checkPause() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return retry.Jitter(max(retryPause, time.Duration(len(l.places))*checkSpacing))
}

// poll returns the result of a wait, or false if the context ends first.
func (s *Session) poll(ctx context.Context, path string, isCancelled bool) (response, bool) {
	place := s.waits.enter()
	defer s.waits.leave(place)
	s.listeners.Add(1)
	defer s.listeners.Add(-1)
	var pause retry.Backoff
	patience := s.patience(writePatience)
	if s.pollsBriefly() {
		patience.next = min(patience.next, s.client.eventQuiet/2)
	}
	for {
		if err := s.ended(); err != nil {
			return response{err: err.unknown()}, true
		}
		if ctx.Err() != nil {
			return response{err: s.interrupted(ctx, nil)}, false
		}
		switch result := s.askForResult(ctx, path, place, isCancelled, patience.next); {
		case result.isReply():
			return result, true
		case result.status == http.StatusAccepted:
			pause = retry.Backoff{}
			select {
			case <-place:
			case <-time.After(s.waits.checkPause()):
			case <-ctx.Done():
			case <-s.ctx.Done():
			}
		case result.err != nil && result.err.Code == ErrUnknownWait:
			return response{err: result.err.unknown()}, true
		default:
			patience.record(result.err)
			s.sleep(ctx, pause.Next(retryPause))
		}
	}
}

// pollsBriefly reports whether the polls themselves show a dead server within 3 s. Servers that do not send
// Folkmoot-Seen get few polls, because each one at another server can wait for the disks, or move the session.
func (s *Session) pollsBriefly() bool { return s.client.mayBeBalanced() && s.seen.Load() != 0 }

func (s *Session) askForResult(ctx context.Context, path string, place chan struct{}, isCancelled bool, patience time.Duration) response {
	var block time.Duration
	select {
	case <-place:
		if block = pollPatience; s.client.mayBeBalanced() {
			// The heartbeats do not show whether the server of this request hangs.
			block = min(block, s.timeout/2)
		}
		if s.pollsBriefly() {
			block = min(block, s.client.eventQuiet)
		}
	default:
		if !deliver(ctx, s.readers, struct{}{}) {
			return response{err: s.interrupted(ctx, nil)}
		}
		defer func() { <-s.readers }()
	}
	r := request{method: "GET", path: fmt.Sprintf("%s?wait_ms=%d", path, block.Milliseconds())}
	r.mayBlock = block > 0 && !isCancelled
	return s.attempt(ctx, r, block+patience)
}
