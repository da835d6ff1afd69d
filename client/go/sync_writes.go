package folkmoot

import (
	"encoding/json"
	"net/http"
)

// bodyBytesMax is the servers' limit for a request, less some room for the keys around a write. A server can close
// the connection during a larger upload, which would look like an outage.
const bodyBytesMax = 10<<20 - 64<<10

// promise is a result for which a goroutine waits. Only the first counts.
type promise struct {
	done   chan struct{}
	result response
}

func newPromise() promise { return promise{done: make(chan struct{})} }

func (p *promise) isSet() bool { return isClosed(p.done) }

func (p *promise) set(result response) {
	if !p.isSet() {
		p.result = result
		close(p.done)
	}
}

// writeWish is the wish of a write. Holds and members begin as one.
type writeWish struct {
	wish
	loop  *syncLoop
	write *write
	// reply is the result of the write, or of its wait.
	reply promise
	// isWaiting is true once the call has waited in the cluster, and isAbandoned once its caller has given up.
	isWaiting, isAbandoned bool
	// isUncertain is true once a request may have executed the write without returning its reply.
	isUncertain bool
	// refusal is the reason why the write was withdrawn, or nil.
	refusal *Error
}

func (l *syncLoop) newWriteWish(w *write, keys object) writeWish {
	return writeWish{wish: wish{keys: keys}, loop: l, write: w, reply: newPromise()}
}

func (l *syncLoop) execute(w *write, deliver func(response)) {
	switch {
	case len(w.body) > bodyBytesMax:
		deliver(response{err: ErrTooLarge.because("the request has %d bytes, which no server accepts: make it smaller", len(w.body))})
	case w.hold != nil:
		l.executeHold(w, deliver)
	default:
		spec := object{"method": w.method, "path": w.path}
		if w.body != nil {
			spec["body"] = json.RawMessage(w.body)
		}
		it := l.newWriteWish(w, object{"write": spec})
		deliver(l.pursue(&it, &it, it.abandon))
	}
}

// pursue adds a wish, and returns its reply. If the caller gives up after the wish was sent, it calls abandon.
func (l *syncLoop) pursue(it *writeWish, whole subject, abandon func()) response {
	s := l.session
	l.mu.Lock()
	it.subject = whole
	l.add(&it.wish)
	l.needVersion(&it.wish)
	l.mu.Unlock()
	select {
	case <-it.reply.done:
	case <-s.ctx.Done():
	case <-it.write.wanted.Done():
		l.mu.Lock()
		if it.isAbandoned = true; it.version == 0 && !it.write.isOwed {
			it.drop()
		} else {
			abandon()
		}
		l.mu.Unlock()
	}
	return l.await(&it.reply, &it.wish)
}

// await returns a result of a wish, or the end of the session.
func (l *syncLoop) await(p *promise, w *wish) response {
	select {
	case <-p.done:
	case <-l.session.ctx.Done():
	}
	// The mutex lets the whole response take effect first.
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case p.isSet():
		return p.result
	case w.version == 0:
		return response{err: l.session.ended()}
	}
	return response{err: l.session.ended().unknown()}
}

func (l *syncLoop) hasWaits() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.waiting.Len() > 0
}

// drop ends a wish that no server has.
func (it *writeWish) drop() {
	it.loop.forget(&it.wish)
	it.reply.set(response{err: it.loop.session.interrupted(it.write.wanted, nil)})
}

// abandon cancels only a wait. A write that was sent is completed.
func (it *writeWish) abandon() {
	if it.isWaiting && !it.reply.isSet() {
		it.loop.giveUp(&it.wish)
	}
}

func (it *writeWish) begin() bool {
	w := it.write
	w.mu.Lock()
	isDropped := !w.isOwed && w.wanted.Err() != nil
	w.mayHaveEffect = !isDropped
	w.mu.Unlock()
	if isDropped {
		it.drop()
	}
	return !isDropped
}

func (it *writeWish) fail(result response, isUnsent bool) {
	if it.isWaiting || it.reply.isSet() {
		return
	}
	// The refusal of one copy does not show what has become of the others.
	it.isUncertain = !isUnsent && (it.isUncertain || !result.isRefusal() || result.isCopied)
	w := it.write
	w.mu.Lock()
	w.mayHaveEffect, w.last = !isUnsent, result.err
	w.mu.Unlock()
	if isUnsent && it.isAbandoned && !w.isOwed {
		it.drop()
	}
}

func (it *writeWish) postpone() { it.isUncertain = true }

func (it *writeWish) withdraw(refusal response) bool {
	w := it.write
	// Without such a write, the session would keep a grant or a membership for ever.
	isNeeded := w.isOwed && !w.isOptional && !(w.hasOutcome && refusal.status == http.StatusRequestEntityTooLarge)
	return !isNeeded && it.withdrawAs(refusal, "write", object{})
}

// withdrawAs gives up a wish without a reply, and replaces its spec with one that a proxy can pass. The version must
// still be used up.
func (it *writeWish) withdrawAs(refusal response, key string, spec object) bool {
	if it.isWaiting || it.reply.isSet() || it.refusal != nil {
		return false
	}
	it.refusal, it.keys[key] = refusal.err, spec
	it.changed()
	it.loop.giveUp(&it.wish)
	if !it.isUncertain {
		it.reply.set(refusal)
	}
	return true
}

func (it *writeWish) receive(news wishNews) bool {
	if news.Status != 0 {
		// Only the first step needs the request, which can be large.
		it.keys["write"] = object{}
		it.changed()
	}
	if news.Status == http.StatusAccepted {
		it.beginWait(news)
		if it.isAbandoned {
			it.abandon()
		}
	} else if news.State == stateEnded {
		it.conclude(news)
	}
	return true
}

func (it *writeWish) beginWait(news wishNews) {
	w := it.write
	it.isWaiting = true
	w.mu.Lock()
	w.last = nil
	w.mu.Unlock()
	if w.onReply != nil {
		w.onReply(news.result())
	}
	w.isWaiting.raise()
}

// conclude passes on the reply, unless the wish has one.
func (it *writeWish) conclude(news wishNews) {
	it.moveTo(&it.loop.resting)
	if it.reply.isSet() {
		return
	}
	result := news.result()
	switch {
	case news.Status == 0:
		result.err = ErrBadReply.because("a write has ended without a result").unknown()
	case it.refusal != nil && result.err != nil && result.err.Code == ErrWaitCancelled:
		// No attempt before the withdrawal has had an effect.
		result = response{err: it.refusal}
	}
	w := it.write
	if w.onReply != nil {
		w.onReply(result)
	}
	w.mu.Lock()
	w.hasResult = true
	w.mu.Unlock()
	it.reply.set(result)
}

// lastingWish is a hold or a member, which the server undoes when it is given up.
type lastingWish struct {
	writeWish
	// end is the result of the release or the leave.
	end promise
	// onAttempt gets the reply to each attempt at that. It can be nil.
	onAttempt func(response)
}

// receiveEnding handles news that follows the reply.
func (it *lastingWish) receiveEnding(news wishNews) {
	if news.Status != 0 && it.onAttempt != nil {
		it.onAttempt(news.result())
	}
	if news.State == stateEnded {
		it.moveTo(&it.loop.resting)
		it.end.set(news.result())
	}
}

// endLocked gives the wish up. Its attempts then need news.
func (it *lastingWish) endLocked(onAttempt func(response)) {
	it.onAttempt = onAttempt
	if !it.end.isSet() && it.roster == &it.loop.resting {
		it.moveTo(&it.loop.waiting)
	}
	it.loop.giveUp(&it.wish)
}
