package folkmoot

import (
	"cmp"
	"container/list"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
)

// Grant is something that a recipe has given to the session: a lock, permits or a leadership.
//
// It is a [context.Context] that ends before the lease does, with the cause [ErrJeopardy], [ErrRevoked],
// [ErrGrantLost], [ErrReleased] or [ErrSessionEnded]. It never begins again. Stop the work then, and call
// [Grant.Release]. Otherwise the session releases the grant only if its lease ends.
type Grant struct {
	*tenure
	session *Session
	claim   claim
	receipt receipt
	reply   json.RawMessage
	release errand
	// isNested is true for a further holder of a reentrant lock.
	isNested bool
	// isLost is true once the session has noticed the end of the lease. Its mutex protects this.
	isLost bool
}

// claim describes how to get a grant, and how to give it back.
type claim struct {
	mount, acquire, release string
	argument                any
	releaseWith             object
	// takesTurns waits if the plugin replies with a grant that the session holds, in place of failing.
	takesTurns bool
	// nests accepts such a grant if the plugin counts the repeats.
	nests bool
	// isUnique is true if each request gets a grant of its own, which no other caller can have released.
	isUnique bool
	// givenUp runs when the caller has no more use for the grant, and settled when the cluster has no
	// grant or request left. Both can be nil.
	givenUp, settled func()
	// endTurn is nil unless the reply has got the grant's turn. The owner of the turn releases the repeats.
	endTurn func()
	// answer gets the cluster's first reply. It can be zero.
	answer answer
}

func call(function func()) {
	if function != nil {
		function()
	}
}

// Hold waits for a grant of any recipe whose operation `acquire` replies with a token and a guard, and
// whose operation `release` takes them. The argument is that of [Session.Call]. It has the option
// [WithOperation].
//
// The context limits only the wait. If it ends, the session cancels the request, and releases whatever was
// granted in the meantime. After a timeout, the error is retryable. It also matches [ErrNoServerReachable] if the
// cluster has not answered, so that you can tell an outage from contention. The same holds for all grants.
//
// A grant has one holder: if the plugin replies with one that the session holds, Hold fails with [ErrHeld].
// The exception is a `reentrant` lock, which stays held until all its Grants are released.
func (s *Session) Hold(ctx context.Context, mount string, argument any, opts ...Option) (*Grant, error) {
	o, err := collect("Hold", opts, "WithOperation")
	if err != nil {
		return nil, err
	}
	return s.hold(ctx, claim{mount: mount, acquire: cmp.Or(o.operation, "acquire"), release: "release", argument: argument, nests: true})
}

func (s *Session) hold(ctx context.Context, c claim) (_ *Grant, failure error) {
	if c.answer.arrived == nil {
		c.answer = newAnswer()
	}
	defer func() {
		if failure != nil {
			failure = s.explainTimeout(failure, c.answer, c.answer.hasWait.Load())
			call(c.givenUp)
		}
	}()
	r, err := newCall(c.mount, c.acquire, c.argument)
	if err != nil {
		call(c.settled)
		return nil, err
	}
	r.hold = &undoing{strings.TrimSuffix(c.mount, "/"), c.release, c.releaseWith}
	// A plugin can reply with a grant that the session has already. Only the first reply gets its turn.
	var late receipt
	var otherTurn <-chan struct{}
	// The result of a wait can be late, because a session with many waits asks for the newer ones only from time to
	// time. Meanwhile, another caller can have got the same grant, and released it.
	var mayBeReleased bool
	r.onReply = func(result response) {
		c.answer.record()
		hasWaited := c.answer.hasWait.Swap(result.status == http.StatusAccepted)
		if result.decodeReply(&late) == nil && late.Guard != "" {
			guard := late.guardAt(c.mount)
			s.mu.Lock()
			defer s.mu.Unlock()
			if c.endTurn, otherTurn = s.grantTurns.try([2]string{guard.Path, fmt.Sprint(guard.Token)}); c.endTurn == nil {
				s.repeats[guard]++
			} else {
				mayBeReleased = hasWaited && !c.isUnique && guard.Token <= s.releasedToken
			}
		}
	}
	giveBack := func(result response) {
		if c.endTurn != nil && result.isReleased {
			s.releaseRepeats(s.ctx, c, late, func() bool { return s.mayExist(late.guardAt(c.mount)) })
		} else if c.endTurn != nil {
			s.releaseFully(s.ctx, c, late, c.releaseWith, nil)
		}
		call(c.settled)
	}
	var asked instant
	var result response
	for {
		asked, otherTurn, mayBeReleased = s.client.now(), nil, false
		if result = s.write(ctx, r, giveBack); result.isAbandoned {
			return nil, result.err
		}
		if mayBeReleased && !s.isConfirmed(ctx, late.guardAt(c.mount)) {
			// After a failed read, the grant can still exist.
			former, doubtful := c, late
			s.spawn(func() { s.releaseFully(s.ctx, former, doubtful, former.releaseWith, nil) })
			c.endTurn = nil
			continue
		}
		if otherTurn == nil || c.nests && s.isCounted(ctx, late.guardAt(c.mount)) {
			break
		}
		if err := s.awaitHolder(ctx, c, late.guardAt(c.mount), otherTurn); err != nil {
			call(c.settled)
			return nil, err
		}
	}
	var granted struct {
		receipt
		Duration *uint64 `json:"grant_duration_ms"`
	}
	if err = result.decodeReply(&granted); err == nil && granted.Guard == "" {
		err = ErrBadReply.because("the reply of %s has no guard, and so is no grant: use Call", c.mount).unknown()
	}
	if err != nil && c.endTurn != nil {
		s.spawn(func() { giveBack(result) })
		return nil, err
	} else if err != nil {
		call(c.settled)
		return nil, err
	}
	g := &Grant{session: s, claim: c, receipt: granted.receipt, isNested: otherTurn != nil}
	result.decodeReply(&g.reply)
	if err := g.begin(ctx, asked, granted.Duration); err == errReleased {
		// Asking at once would raise the count as fast as the last holder lowers it.
		if err := s.awaitOuter(ctx, late.guardAt(c.mount), otherTurn); err != nil {
			return nil, err
		}
		return s.hold(ctx, c)
	} else if err != nil {
		s.spawn(func() { giveBack(result) })
		return nil, err
	}
	s.mechanism.adopt(g)
	return g, nil
}

// isCounted reports whether the plugin has counted a repeat in the guard node, as a reentrant lock does.
func (s *Session) isCounted(ctx context.Context, guard Guard) bool {
	node, err := s.Get(ctx, guard.Path)
	if err != nil || node.Stat.Czxid != guard.Token || node.Stat.Version == 0 {
		return false
	}
	return json.Unmarshal(node.Data, new(uint64)) == nil
}

// isConfirmed returns true only if the cluster confirms that a grant exists.
func (s *Session) isConfirmed(ctx context.Context, guard Guard) bool {
	node, err := s.Get(ctx, guard.Path)
	return err == nil && node.Stat.Czxid == guard.Token
}

// mayExist returns false only if the cluster confirms that a grant has ended.
func (s *Session) mayExist(guard Guard) bool {
	node, err := s.Get(s.ctx, guard.Path)
	if err != nil {
		return !errors.Is(err, ErrNoNode)
	}
	return node.Stat.Czxid == guard.Token
}

// holderLocked returns the session's first holder of a grant, or nil.
func (s *Session) holderLocked(guard Guard) *Grant {
	if place := slices.IndexFunc(s.grants, func(other *Grant) bool { return other.guard == guard }); place >= 0 {
		return s.grants[place]
	}
	return nil
}

// awaitHolder waits until another caller of this session has released a grant.
func (s *Session) awaitHolder(ctx context.Context, c claim, guard Guard, released <-chan struct{}) *Error {
	s.mu.Lock()
	isHeld := s.holderLocked(guard) != nil
	s.mu.Unlock()
	if isHeld && !c.takesTurns {
		return ErrHeld.because("this session holds %s already: release it first", guard.Path)
	}
	select {
	case <-released:
		return nil
	case <-ctx.Done():
	case <-s.ctx.Done():
	}
	return s.interrupted(ctx, nil)
}

// awaitOuter waits until a grant is released or has a holder. A nested hold can overtake the first one.
func (s *Session) awaitOuter(ctx context.Context, guard Guard, released <-chan struct{}) *Error {
	for ctx.Err() == nil && s.ctx.Err() == nil {
		s.mu.Lock()
		isHeld, begun := s.holderLocked(guard) != nil, s.grantBegun
		s.mu.Unlock()
		if isHeld {
			return nil
		}
		select {
		case <-released:
			return nil
		case <-begun:
		case <-ctx.Done():
		case <-s.ctx.Done():
		}
	}
	return s.interrupted(ctx, nil)
}

// begin waits until the session is active. After a failover, a grant can arrive before a heartbeat's
// response, and its context would have ended from the start.
func (g *Grant) begin(caller context.Context, asked instant, duration *uint64) *Error {
	s := g.session
	ctx, cancel := s.within(caller, s.client.config.RequestTimeout)
	defer cancel()
	s.mu.Lock()
	for s.failure != nil || s.client.now().until(s.until.jeopardy) <= 0 {
		renewed := s.renewed
		s.mu.Unlock()
		s.beatNow.raise()
		select {
		case <-renewed:
		case <-ctx.Done():
			return s.interrupted(ctx, nil)
		}
		s.mu.Lock()
	}
	defer s.mu.Unlock()
	if s.taking.Err() != nil {
		return errClosed
	}
	if g.isNested {
		outer := s.holderLocked(g.receipt.guardAt(g.claim.mount))
		if outer == nil {
			return errReleased
		}
		g.claim.givenUp, g.claim.settled, g.claim.endTurn = outer.claim.givenUp, outer.claim.settled, outer.claim.endTurn
	}
	g.tenure = s.holdLocked(g.receipt.guardAt(g.claim.mount), s.until)
	g.follow(s.grantLease)
	s.grants = append(s.grants, g)
	close(s.grantBegun)
	s.grantBegun = make(chan struct{})
	if duration != nil {
		// Clocks can drift by 1 %.
		end := asked.add(millis(*duration) / 100 * 99)
		notice := max(min(s.client.now().until(end), s.timeout), 0) / 3
		g.work.shorten(end.add(-notice), ErrJeopardy.because("the duration of the grant ends soon"))
		g.lease.shorten(end, ErrGrantLost.because("the duration of the grant has ended"))
	}
	return nil
}

// Session returns the session that holds the grant.
func (g *Grant) Session() *Session { return g.session }

// Reply returns the plugin's whole reply.
func (g *Grant) Reply() json.RawMessage { return g.reply }

// Release ends the grant's context, and gives the grant back. ctx limits only the wait for the
// confirmation: even if it has ended, the session completes the release. Further calls return the same.
//
// [ErrGrantLost] means that the work may have overlapped with the next holder's, except for guarded writes.
func (g *Grant) Release(ctx context.Context) error {
	return g.finish(ctx, g.claim.releaseWith)
}

// ReleaseWith is [Grant.Release], and passes the outcome of the work to the recipe, as JSON in the argument
// `outcome`. Only the first release of a Grant counts, and among nested Grants only the last one.
//
// If the outcome cannot be sent, or the recipe rejects it or keeps failing, the grant is released without
// it, and the error has the reason.
func (g *Grant) ReleaseWith(ctx context.Context, outcome any) error {
	// The release can outlast this call, and the caller can then change the value.
	encoded, err := marshal(outcome)
	if err != nil {
		return cmp.Or(g.Release(ctx), ErrBadArguments.because("JSON cannot represent the outcome: %w", err).plain())
	}
	with := object{outcomeKey: json.RawMessage(encoded)}
	maps.Copy(with, g.claim.releaseWith)
	return g.finish(ctx, with)
}

const (
	outcomeKey = "outcome"
	// outcomeFaultsMax is the number of plugin faults after which the outcome counts as their cause.
	outcomeFaultsMax = 5
)

func (g *Grant) finish(ctx context.Context, with object) error {
	s := g.session
	defer s.chores.begin()()
	ctx, cancel := g.outlast(ctx)
	defer cancel()
	return g.release.run(ctx, s, g.giveUp(s.ctx, with)).plain()
}

// outlast ends the grant's contexts. If ctx is derived from one of them, the result does not end with it.
func (g *Grant) outlast(ctx context.Context) (context.Context, context.CancelFunc) {
	g.end(errReleased)
	if cause := context.Cause(ctx); cause != context.Cause(g.work) && cause != context.Cause(g.lease) {
		return ctx, func() {}
	}
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithDeadline(context.WithoutCancel(ctx), deadline)
	}
	return context.WithoutCancel(ctx), func() {}
}

// giveUp ends the contexts, and returns the work of the release.
func (g *Grant) giveUp(wanted context.Context, with object) func() *Error {
	s := g.session
	g.end(errReleased)
	s.mu.Lock()
	delete(s.tenures, g.tenure)
	s.grants = slices.DeleteFunc(s.grants, func(other *Grant) bool { return other == g })
	isLast := s.holderLocked(g.guard) == nil
	s.mu.Unlock()
	if isLast {
		call(g.claim.givenUp)
	}
	return func() *Error {
		var err *Error
		if isLast {
			defer call(g.claim.settled)
			err = s.releaseFully(wanted, g.claim, g.receipt, with, g.release.onReply)
		}
		if cause, ok := context.Cause(g.lease).(*Error); ok && cause.Code == ErrGrantLost {
			return cause
		}
		if err != nil && err.Code == ErrNotHolder {
			return ErrGrantLost.because("%s is no longer held with token %d", g.guard.Path, g.guard.Token)
		}
		return err
	}
}

// releaseFully releases a grant once for each reply that had it, because a reentrant lock counts those. Other
// plugins refuse the second release.
func (s *Session) releaseFully(wanted context.Context, c claim, r receipt, with object, onReply func(response)) *Error {
	failure, refusal := s.mechanism.release(wanted, c, r, with, onReply)
	s.releaseRepeats(wanted, c, r, func() bool { return failure == nil })
	return cmp.Or(failure, refusal)
}

// releaseRepeats follows the first release of a grant. It releases once for each repeat while the grant may exist,
// and then ends the turn. mayExist can ask the cluster, so it is called only if there is a repeat.
func (s *Session) releaseRepeats(wanted context.Context, c claim, r receipt, mayExist func() bool) {
	guard := r.guardAt(c.mount)
	s.mu.Lock()
	defer s.mu.Unlock()
	for isFirst, remains := true, true; remains && s.repeats[guard] > 0; isFirst = false {
		s.repeats[guard]--
		s.mu.Unlock()
		if remains = !isFirst || mayExist(); remains {
			failure, _ := s.mechanism.release(wanted, c, r, c.releaseWith, nil)
			remains = failure == nil
		}
		s.mu.Lock()
	}
	// Under the mutex, a reply is either a repeat that the loop has released, or gets the next turn and releases itself.
	delete(s.repeats, guard)
	s.releasedToken = max(s.releasedToken, guard.Token)
	call(c.endTurn)
}

// releaseByCall is [mechanism.release] with ordinary writes.
func (s *Session) releaseByCall(wanted context.Context, c claim, r receipt, with object, onReply func(response)) (failure, refusal *Error) {
	first := s.settle(wanted, c.mount, c.release, r, with, onReply)
	if with[outcomeKey] != nil && first != nil && first.Code != ErrNotHolder && !first.OutcomeUnknown {
		refusal = first
		first = s.settle(wanted, c.mount, c.release, r, c.releaseWith, onReply)
	}
	return first, refusal
}

var errReleased = ErrReleased.because("it was released")

// releaseLost releases a grant whose lease has ended, after a moment in which its holder can react. The
// session may live on, and would then block the others for ever.
func (g *Grant) releaseLost() {
	if s := g.session; s.sleep(s.ctx, s.timeout/10) {
		g.release.start(s, g.giveUp(s.ctx, g.claim.releaseWith))
	}
}

// turns is a set of named mutexes, each of which serves its callers in the order of their arrival.
type turns struct {
	mu    sync.Mutex
	taken map[[2]string]*line
}

// line has the holder of a turn, and the callers behind it. It lasts until the turn is free.
type line struct {
	// ended is closed when the present holder ends its turn.
	ended chan struct{}
	// answer is the cluster's first answer to the present holder.
	answer answer
	// waiting has a chan func() for each caller, which gets the function that ends the caller's turn.
	waiting list.List
}

// take returns a function that ends the turn, and can be called repeatedly. That is nil if the turn is taken until the
// context ends. The answer is that of the turn's holder at this moment, because the turn can be free a moment later.
func (t *turns) take(ctx context.Context, name [2]string) (func(), answer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.taken[name]
	if l == nil {
		l = t.openLocked(name)
		end := t.beginLocked(name, l)
		return end, l.answer
	}
	handed := make(chan func(), 1)
	place := l.waiting.PushBack(handed)
	t.mu.Unlock()
	var end func()
	select {
	case end = <-handed:
	case <-ctx.Done():
	}
	t.mu.Lock()
	l.waiting.Remove(place)
	// The turn can arrive together with the end of the context, and only its holder can pass it on.
	if len(handed) > 0 {
		end = <-handed
	}
	return end, l.answer
}

// try returns either a function that ends the turn, or a channel that is closed when its holder does so.
func (t *turns) try(name [2]string) (func(), <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l := t.taken[name]; l != nil {
		return nil, l.ended
	}
	return t.beginLocked(name, t.openLocked(name)), nil
}

func (t *turns) openLocked(name [2]string) *line {
	if t.taken == nil {
		t.taken = map[[2]string]*line{}
	}
	opened := &line{answer: newAnswer()}
	t.taken[name] = opened
	return opened
}

// beginLocked returns the function that ends a new turn. If a caller waits, the turn is never free in between, so that
// no later caller overtakes it.
func (t *turns) beginLocked(name [2]string, l *line) func() {
	l.ended = make(chan struct{})
	return sync.OnceFunc(func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		close(l.ended)
		if next := l.waiting.Front(); next != nil {
			l.answer = l.answer.next()
			l.waiting.Remove(next).(chan func()) <- t.beginLocked(name, l)
		} else {
			delete(t.taken, name)
		}
	})
}

// answerOf returns the answer to the holder of a turn. It never arrives if the turn is free.
func (t *turns) answerOf(name [2]string) answer {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l := t.taken[name]; l != nil {
		return l.answer
	}
	return answer{}
}
