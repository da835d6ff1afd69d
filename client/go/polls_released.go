package folkmoot

import (
	"context"
	"slices"
	"sync"
	"time"
)

// The tests of release 0.1.2 run unchanged against this package (tests/e2e/src/bin/upgrade/libraries.rs). They use
// the private names in this file, so these cannot move to internal/polls.

func (s *Session) poll(ctx context.Context, path string, isCancelled bool) {
	s.mechanism.(*polling).polls.Poll(ctx, path, isCancelled)
}

func (s *Session) probe(from *link, headStart time.Duration, renewed <-chan struct{}) time.Duration {
	return s.mechanism.(*polling).polls.Probe(linkForPolls(s, from), headStart, renewed)
}

// pollsAtOnce is the number of a session's waits that keep a connection. They are the oldest, which
// usually end first. The others check for their results from time to time.
const pollsAtOnce = 64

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

func (l *waitList) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.places)
}
