package folkmoot

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

const (
	syncRoute = "/v1/session/sync"
	// versionWait is the time after which a server answers a request whose versions still lack replies.
	versionWait = 500 * time.Millisecond
	// gatherPause is the longest wait for the next wishes of the callers that have just got their results.
	gatherPause = time.Millisecond
)

// syncLoop is the mechanism in which one repeated request carries the session's lease, writes, grants, members and
// watches. The manual's page "Write a client" specifies that request.
type syncLoop struct {
	session *Session
	// mu precedes the session's mutex. A response is applied as a whole under it.
	mu sync.Mutex
	wishList
	// grants has the hold of each grant, from its reply until its release has returned.
	grants  map[Guard]*hold
	members map[membership]*memberWish
	watches map[uint64]*subscription
}

func newSyncLoop(s *Session, firstNumber uint64) *syncLoop {
	return &syncLoop{
		session:  s,
		wishList: wishList{wake: s.beatNow, answered: firstNumber - 1, bytesMax: requestBytesMax, wishes: map[uint64]*wish{}},
		grants:   map[Guard]*hold{}, members: map[membership]*memberWish{}, watches: map[uint64]*subscription{},
	}
}

// isSyncBlocked reports whether something between the client and the servers refuses the route, such as a proxy
// with a list of allowed paths. Any other failure of this one attempt is an outage, which the loop survives.
func (s *Session) isSyncBlocked(ctx context.Context, server int, every time.Duration) bool {
	r := newRequest("POST", syncRoute, object{"wait_ms": 0})
	r.session = s.header
	result := s.sendVital(ctx, server, min(every, eventQuiet), r)
	return result.isRefusal() && (result.isForeign || result.err.Code == ErrNoRoute)
}

// isRefusal reports whether the request had no effect, and would be refused again. An unreadable success can have
// had one.
func (r response) isRefusal() bool {
	return r.status >= 300 && r.status < 500 && r.err != nil && !r.err.Retryable && r.err.Code != ErrSessionEnded
}

// isDenial reports whether a server has refused the credential.
func (r response) isDenial() bool {
	return !r.isForeign && (r.status == http.StatusUnauthorized || r.status == http.StatusForbidden)
}

// synced is the body of a response.
type synced struct {
	terms
	Answered, Seen uint64
	Wishes         []wishNews
	Watches        []watchNews
}

// rhythm is the loop's record of its recent requests.
type rhythm struct {
	// every is the usual time between two leases.
	every time.Duration
	// leaseDue is the time for the next lease. A response has one only if its request's wait has passed.
	leaseDue instant
	// wasReplaced is true if a copy of the last request has reached the same server, which then answers the original
	// without its news. The next request gets no copies, or a slow server would answer each one like that.
	wasReplaced bool
	// latency is the time that the slowest of the recent responses has taken beyond its wait and its set-up.
	latency time.Duration
	// failures counts the failed requests in a row.
	failures int
	pause    retry.Backoff
	// isUrgent asks for a response without a wait, because the last request has got none.
	isUrgent bool
	// isInDoubt is true while the cluster may be unreachable. A write that gets no version meanwhile can still fail
	// without an unknown outcome.
	isInDoubt bool
	// progressed is the time of the last response that has left no version unanswered, or has answered one.
	progressed instant
}

func (l *syncLoop) keepAlive(sent instant, every time.Duration) {
	s := l.session
	r := &rhythm{every: every, leaseDue: sent.add(every), latency: sent.until(s.client.now()), progressed: s.client.now()}
	for s.ctx.Err() == nil {
		l.mu.Lock()
		// The request has all changes up to here.
		select {
		case <-s.beatNow:
		default:
		}
		link := s.nextLink()
		b := l.compose(!r.isInDoubt)
		isListening := l.isListeningLocked()
		l.mu.Unlock()
		wait, patience := r.times(s, b, isListening)
		b.sent = s.client.now()
		result, isSuperseded := l.exchange(r, link, b, wait, patience)
		if isSuperseded {
			r.isUrgent = true
			continue
		}
		var body synced
		err := result.decode(&body)
		if err == nil && body.Wishes == nil && body.Watches == nil {
			err = ErrBadReply.because("the response to %s is incomplete", syncRoute)
		}
		if err == nil {
			took := b.sent.until(s.client.now()) - wait
			r.latency = max(took-result.setUp, r.latency/2)
			if b.isListing && b.count() > listedAlways {
				// Otherwise, a slow server would get one long list after the other, and serve nobody else.
				l.mu.Lock()
				l.listAt = l.listAt.Add(max(took, 0))
				l.mu.Unlock()
			}
			r.wasReplaced = wait == 0 && body.Next == 0
			l.succeed(r, link, b, body)
		} else if s.ctx.Err() == nil {
			result.err = err
			l.fail(r, link, b, result)
		}
	}
}

// noticeStream ends a long wait, so that the next one is short.
func (l *syncLoop) noticeStream() { l.wake.raise() }

// isListeningLocked reports whether the program waits for news, which a server that hangs would hide.
func (l *syncLoop) isListeningLocked() bool {
	return l.waiting.Len() > 0 || l.steady.Len() > 0 || l.session.listeners.Load() > 0
}

// times returns how long the server may wait for news, and the time after which it counts as silent.
func (r *rhythm) times(s *Session, b *batch, isListening bool) (wait, patience time.Duration) {
	wait = max(s.client.now().until(r.leaseDue), 0).Truncate(time.Millisecond)
	switch {
	case len(b.versions) > 0 && r.failures == 0:
		wait = min(wait, versionWait)
	case r.isUrgent:
		wait = 0
	default:
		wait = min(wait, b.waitMax)
	}
	grace := min(r.every, writePatience)
	if quiet := s.client.eventQuiet; isListening {
		// Both together are at most 3 s, however long the session timeout is.
		wait = min(wait, quiet)
		grace = min(grace, quiet*3/2-wait)
	}
	// If no server was quick enough, all may be slow. Half of the lease stays for the other servers.
	_, lease := s.timeLeft()
	rounds := time.Duration(1 + r.failures/s.client.serverCount())
	return wait, wait + min(max(grace*rounds, min(2*r.latency, lease/2)), 3*min(r.every, writePatience))
}

// exchange sends a request. If that only waits for news, a change of the wishes supersedes it. Its response is then
// discarded, because it could undo a later one.
func (l *syncLoop) exchange(recent *rhythm, link *link, b *batch, wait, patience time.Duration) (_ response, isSuperseded bool) {
	s, every := l.session, recent.every
	r := request{method: "POST", path: syncRoute, session: s.header, body: b.body(s.seen.Load(), wait)}
	isWaiting := len(b.versions) == 0 && wait > 0
	// Behind a balancer, a request that is to be answered immediately gets copies, like a read.
	isOrdinary := len(b.versions) > 0 && wait > 0
	isVital := wait == 0 && len(r.body) <= largestCopy && !recent.wasReplaced
	// The others can have large responses, whose time says nothing about the server's speed.
	r.isLarge = !isOrdinary
	// Only a large request or response outlasts its patience.
	isSlow := newSignal()
	ctx, slow := afterSilence(link.ctx, patience+every/8, isSlow.raise)
	defer slow.stop()
	results := make(chan response, 1)
	s.spawn(func() {
		switch {
		case isOrdinary:
			results <- s.sendOrdinary(ctx, link.server, r, patience)
		case isVital:
			results <- s.sendVital(ctx, link.server, patience, r)
		default:
			results <- s.client.send(ctx, s.pools().heartbeats, link.server, r, patience)
		}
	})
	var changed signal
	if isWaiting {
		changed = s.beatNow
	}
	for {
		select {
		case result := <-results:
			return result, false
		case <-isSlow:
			l.beat(link, every)
			slow.restart(every)
		case <-changed:
			return response{}, true
		case <-s.ctx.Done():
			return response{}, true
		}
	}
}

// beat extends the session's lease with a heartbeat, which is small, and has a rate limit of its own.
func (l *syncLoop) beat(link *link, every time.Duration) {
	s := l.session
	r := newRequest("POST", "/v1/session/heartbeat", object{})
	r.session, r.seen = s.header, s.seen.Load()
	sent := s.client.now()
	var lease terms
	if s.sendVital(link.ctx, link.server, min(every, writePatience), r).decode(&lease) == nil {
		l.extend(lease.from(sent))
	}
}

// extend keeps the former deadlines if they are later. A heartbeat can overtake the request beside it.
func (l *syncLoop) extend(until deadlines) {
	s := l.session
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := s.client.now(); now.until(until.expiry) < now.until(s.until.expiry) {
		until = s.until
	}
	s.extendLocked(until)
}

// succeed applies a response, and waits until the next request is worth sending.
func (l *syncLoop) succeed(r *rhythm, link *link, b *batch, body synced) {
	s := l.session
	s.seen.raise(body.Seen)
	s.recordSignOfLife()
	s.slowLinks.Store(0)
	hasLease := body.Lease > 0
	if hasLease || body.Answered > b.answered {
		s.client.recordRecovery()
	}
	// A lease that an operator withholds has a time for the next attempt too.
	if body.Next > 0 {
		r.leaseDue = b.sent.add(millis(body.Next))
	}
	r.failures, r.isUrgent, r.isInDoubt = 0, false, false

	l.mu.Lock()
	// The request after a large one omits the unanswered versions, so its success says nothing about them.
	if now := s.client.now(); len(l.numbered) == 0 || body.Answered > b.answered {
		r.progressed, r.pause = now, retry.Backoff{}
	} else if r.progressed.until(now) > writePatience+r.every {
		// A server whose disk hangs can still extend leases.
		link.hasFailed.Store(true)
		r.progressed = now
	}
	l.answer(b, body.Answered)
	until := body.from(b.sent)
	// The results come first, because other news can end the contexts of their callers.
	slices.SortStableFunc(body.Wishes, func(a, b wishNews) int { return cmp.Compare(min(b.Status, 1), min(a.Status, 1)) })
	results := 0
	for _, news := range body.Wishes {
		if hasLease {
			news.until = &until
		}
		if news.Status != 0 {
			results++
		}
		l.receive(news)
	}
	for _, news := range body.Watches {
		l.receiveWatch(news)
	}
	if hasLease {
		l.extend(until)
	}
	expected := len(l.due) + results
	l.mu.Unlock()

	if results > 0 {
		l.gather(expected)
	}
}

// gather waits until so many wishes need versions. Callers that got their results together then share a request
// again, and no request begins to wait only to be superseded.
func (l *syncLoop) gather(count int) {
	timer := time.NewTimer(gatherPause)
	defer timer.Stop()
	for {
		l.mu.Lock()
		isComplete := len(l.due) >= count
		l.mu.Unlock()
		if isComplete {
			return
		}
		select {
		case <-l.wake:
		case <-timer.C:
			return
		case <-l.session.ctx.Done():
			return
		}
	}
}

// fail handles a request without a usable response, and pauses before the next.
func (l *syncLoop) fail(r *rhythm, link *link, b *batch, result response) {
	s := l.session
	s.logFailedHeartbeat(result.err)
	s.notRenewed(b.sent, link, result)
	if code := result.err.Code; code == ErrWrongNumber || code == ErrNumberReused {
		s.end(ErrSessionEnded.because("the session's writes are out of order: %s", result.err.Message))
	}
	isLimited := result.status == http.StatusTooManyRequests
	r.failures++
	r.isUrgent, r.isInDoubt = true, !result.isRefusal()

	l.mu.Lock()
	isStuck := l.recordFailure(b, result)
	if !isLimited {
		l.interruptWatches(result)
	}
	l.mu.Unlock()

	untilJeopardy, _ := s.timeLeft()
	if isHeartbeatDue := untilJeopardy < s.timeout*2/3-r.every; isLimited && isHeartbeatDue {
		l.beat(link, r.every)
	}
	switch {
	case s.State() != LeaseExpired:
	case isStuck:
		// No later version can take effect.
		s.endAfterRefusal("a write that it cannot skip", result.err)
	case result.isRefusal() && len(b.versions) == 0 && s.hasLeader(link.ctx, link.server):
		// This is no outage, so no response would ever report the session's end. The next session can use the polls.
		s.endAfterRefusal(syncRoute, result.err)
	}
	s.sleep(s.ctx, r.pause.Next(min(r.every/4, retryPause)))
}

// endAfterRefusal sends no close, so the cluster keeps the grants until the session expires.
func (s *Session) endAfterRefusal(refused string, refusal *Error) {
	ended := ErrSessionEnded.because("the session has ended because %s is refused: %s", refused, refusal.Message)
	ended.Cause = refusal.Code
	s.end(ended)
}
