package folkmoot

import (
	"context"
	"slices"
	"time"
)

const (
	// closeHeadStart is the time for which a close can delay the next attempt, which could wait for the former
	// session's grants. A service that ends waits at least as long, because a session can outlive its lease.
	closeHeadStart = time.Second
	// formerSessionsMax limits the closes in the background, in case a proxy passes all requests except these.
	formerSessionsMax = 16
)

// formerSessions are the sessions that a service no longer uses, from the oldest on. Each repeats its close until
// the cluster confirms its end. After an outage, it would otherwise keep its grants for another timeout.
type formerSessions []formerSession

type formerSession struct {
	*Session
	giveUp context.CancelFunc
}

// add closes a session. It returns when no handler or holder relies on the session, and does not wait for the
// cluster's confirmation.
func (f *formerSessions) add(s *Session) {
	*f = slices.DeleteFunc(*f, func(former formerSession) bool { return isClosed(former.finished) })
	if len(*f) == formerSessionsMax {
		(*f)[0].giveUp()
		*f = (*f)[1:]
	}
	wanted, giveUp := context.WithCancel(context.Background())
	*f = append(*f, formerSession{s, giveUp})
	s.closeWhile(wanted)
}

// await waits until all closes have ended, or until the limit, which can be nil.
func (f formerSessions) await(limit <-chan time.Time) {
	for _, former := range f {
		select {
		case <-former.finished:
		case <-limit:
			return
		}
	}
}

// finish gives the closes their last chance, at the end of the service. During a shutdown, its budget limits them.
// Otherwise the last session's lease does.
func (f formerSessions) finish(isShutdown bool) {
	var limit <-chan time.Time
	if len(f) > 0 && !isShutdown {
		last := f[len(f)-1]
		_, lease := last.timeLeft()
		limit = time.After(min(max(lease, closeHeadStart), last.closeTimeout()))
	}
	f.await(limit)
	for _, former := range f {
		former.giveUp()
	}
	f.await(nil)
}
