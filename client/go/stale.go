package folkmoot

import (
	"context"
	"slices"
	"sync"
	"time"
)

// ageCheck is the longest time between two checks of a local copy's age.
const ageCheck = time.Second

// outages separates the outages of a local copy. A new one begins once the copy was current after a warning.
type outages struct {
	mu sync.Mutex
	// isLogged is true from the warning at loggedAt, a monotonic time, until the copy has been current.
	isLogged bool
	loggedAt time.Duration
	// refusals are the codes that were logged in this outage.
	refusals []Code
}

// observeAge returns the copy's age. That also shows a recovery that has lasted only for a moment.
func (r *replica) observeAge() time.Duration {
	if r.fresh.session.Load() == nil {
		return 0
	}
	now := r.client.now().monotonic
	age := r.age()
	r.outages.mu.Lock()
	defer r.outages.mu.Unlock()
	if currentAt := now - age; r.outages.isLogged && currentAt > r.outages.loggedAt {
		r.outages.isLogged = false
		r.outages.refusals = nil
	}
	return age
}

// beginsOutage records a warning, and reports whether it is the first of its outage.
func (r *replica) beginsOutage() bool {
	r.observeAge()
	r.outages.mu.Lock()
	defer r.outages.mu.Unlock()
	if r.outages.isLogged {
		return false
	}
	r.outages.isLogged = true
	r.outages.loggedAt = r.client.now().monotonic
	return true
}

// isNewRefusal records a refusal, and reports whether it is the first with its code in this outage.
func (r *replica) isNewRefusal(err *Error) bool {
	r.observeAge()
	r.outages.mu.Lock()
	defer r.outages.mu.Unlock()
	if isCurable(err, false) || slices.Contains(r.outages.refusals, err.Code) {
		return false
	}
	r.outages.refusals = append(r.outages.refusals, err.Code)
	return true
}

// report logs a failure of the updates. An outage is logged once, whichever errors it causes. Each kind of refusal is
// logged once too, because it names what an operator must change.
func (r *replica) report(err *Error) {
	if isRefusal := r.isNewRefusal(err); r.beginsOutage() || isRefusal {
		r.client.report("a local copy is not updated: trying again", "of", r.subject, "error", err)
	}
}

// reportEnd logs that a copy ends with its own session, unless the program has closed that.
func (r *replica) reportEnd(own *Session) {
	if ended := own.ended(); ended != nil && ended != errClosed {
		r.client.report("a local copy is not updated: its session has ended", "of", r.subject, "error", ended)
	}
}

// watchAge logs an outage that causes no error, as when the servers are paused.
func (r *replica) watchAge(ctx context.Context) {
	for {
		pause := ageCheck
		// Without a session, the attempt to get one reports its errors.
		if s := r.fresh.session.Load(); s != nil && s.ended() == nil {
			untilJeopardy, _ := s.timeLeft()
			// The heartbeats can succeed while the updates do not arrive.
			if isAsOldAsAtJeopardy := r.observeAge() >= s.timeout*2/3; untilJeopardy <= 0 || isAsOldAsAtJeopardy {
				r.report(gaveUp(errSilence, false, nil))
			} else {
				pause = min(pause, untilJeopardy)
			}
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}
