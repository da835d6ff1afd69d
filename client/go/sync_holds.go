package folkmoot

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
)

// hold is the wish for a grant, or for the items of a queue.
type hold struct {
	lastingWish
	spec object
	// guard is zero unless this is the hold in the loop's grants.
	guard Guard
	// state is that of the last news, and revoked the time at which that became stateRevoked.
	state   string
	revoked instant
	// refusedOutcome is the reason why the release omits its outcome, or nil.
	refusedOutcome *Error
}

func (l *syncLoop) executeHold(w *write, deliver func(response)) {
	// The server does not compare the grants of holds, because Session.hold does, across all its kinds of callers.
	spec := object{"mount": w.hold.mount, "release": w.hold.release, "nested": true}
	if w.hold.releaseWith != nil {
		spec["release_with"] = w.hold.releaseWith
	}
	// The call's body has the operation and its argument under the same keys, and is always valid JSON.
	var call map[string]json.RawMessage
	_ = json.Unmarshal(w.body, &call)
	for key, value := range call {
		spec[key] = value
	}
	h := &hold{lastingWish: lastingWish{writeWish: l.newWriteWish(w, object{"hold": spec}), end: newPromise()}, spec: spec}
	result := l.pursue(&h.writeWish, h, func() { h.endLocked(nil) })
	if refusal := h.awaitWithdrawal(result); refusal != nil {
		result = response{err: refusal, isReleased: true}
	}
	result.giveBack = func() *Error {
		l.mu.Lock()
		h.endLocked(nil)
		l.mu.Unlock()
		return l.await(&h.end, &h.wish).err
	}
	deliver(result)

	l.mu.Lock()
	defer l.mu.Unlock()
	// The program has the items of a queue now, and ends each with a write.
	if h.guard == (Guard{}) && !h.isUnwanted {
		h.disown()
	}
}

// awaitWithdrawal returns the refusal of a hold that was withdrawn although an earlier attempt had got the grant. The
// server releases that grant, so no caller may have it, and its turn lasts until then.
func (h *hold) awaitWithdrawal(result response) *Error {
	l := h.loop
	l.mu.Lock()
	refusal := h.refusal
	l.mu.Unlock()
	if refusal == nil || result.err != nil {
		return nil
	}
	l.await(&h.end, &h.wish)
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.grants, h.guard)
	return refusal
}

// dropArgument shortens the later requests. Only the first step needs the argument, which can be large.
func (h *hold) dropArgument() {
	for _, key := range []string{"argument", "data", "data_hex"} {
		delete(h.spec, key)
	}
	h.changed()
}

// disown gives the hold up, and leaves its grant alone. That needs no version.
func (h *hold) disown() {
	h.spec["release"], h.isUnwanted = nil, true
	h.changed()
}

func (h *hold) receive(news wishNews) bool {
	if news.Status != 0 {
		h.dropArgument()
	}
	switch isRefusedCancel := news.State == stateEnding && news.Status >= 300; {
	case h.reply.isSet():
		h.receiveEnding(news)
	case news.Status == http.StatusAccepted:
		h.beginWait(news)
	case news.State == stateEnded:
		h.conclude(news)
		h.end.set(response{})
	case news.Status != 0 && !isRefusedCancel:
		h.conclude(news)
		h.receiveGrant()
	}
	if news.State != h.state {
		h.state, h.revoked = news.State, h.loop.session.client.now()
		h.notify()
	}
	return true
}

// receiveGrant decides who releases the grant in the reply.
func (h *hold) receiveGrant() {
	l := h.loop
	if h.isUnwanted {
		h.moveTo(&l.waiting)
	}
	var granted receipt
	if h.reply.result.decodeReply(&granted) != nil || granted.Guard == "" {
		return
	}
	guard := granted.guardAt(h.write.hold.mount)
	if l.grants[guard] != nil {
		// The plugin has replied with the grant of another hold, which a release of this one would end.
		h.disown()
		return
	}
	h.guard, l.grants[guard] = guard, h
}

// notify passes a revocation or a loss to the Grants.
func (h *hold) notify() {
	if h.state != stateRevoked && h.state != stateLost {
		return
	}
	s := h.loop.session
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.state == stateRevoked {
		s.revokeLocked(h.revoked, []Guard{h.guard})
	} else {
		s.loseLocked([]Guard{h.guard})
	}
}

func (l *syncLoop) adopt(g *Grant) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.grants[g.guard]; h != nil {
		h.notify()
	}
}

func (h *hold) withdraw(refusal response) bool {
	if _, hasOutcome := h.spec[outcomeKey]; hasOutcome && !refusal.isDenial() {
		delete(h.spec, outcomeKey)
		h.refusedOutcome = refusal.err
		h.changed()
		return true
	}
	if h.isWaiting || h.reply.isSet() {
		return false
	}
	// If an earlier attempt has got the grant, the server needs the other keys to release it.
	h.dropArgument()
	return h.withdrawAs(refusal, "hold", h.spec)
}

func (l *syncLoop) release(wanted context.Context, c claim, r receipt, with object, onReply func(response)) (failure, refusal *Error) {
	s, guard := l.session, r.guardAt(c.mount)
	l.mu.Lock()
	h := l.grants[guard]
	// The server never cancels a release that waits, such as the leave from a barrier.
	if isCancellable := wanted != s.ctx; h != nil && isCancellable {
		delete(l.grants, guard)
		h.disown()
		h = nil
	}
	if h == nil {
		l.mu.Unlock()
		return s.releaseByCall(wanted, c, r, with, onReply)
	}
	outcome, hasOutcome := with[outcomeKey]
	if hasOutcome {
		h.spec[outcomeKey] = outcome
		if size := len(outcome.(json.RawMessage)); size > bodyBytesMax {
			h.withdraw(response{err: ErrTooLarge.because("the outcome has %d bytes, which no server accepts: make it smaller", size)})
		}
	}
	attempts := 0
	h.endLocked(func(attempt response) {
		if attempts++; hasOutcome {
			h.refusedOutcome = cmp.Or(h.refusedOutcome, outcomeRefusal(attempt, attempts))
		}
		if onReply != nil {
			onReply(attempt)
		}
	})
	l.mu.Unlock()

	result := l.await(&h.end, &h.wish)
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.grants, guard)
	return result.err, h.refusedOutcome
}

// outcomeRefusal returns the error of an attempt if the server omits the outcome after it. The server decides that in
// kernel/http/relay/src/sync/steps.rs.
func outcomeRefusal(attempt response, attempts int) *Error {
	err := attempt.err
	if err == nil || err.Retryable || err.Code == ErrInternalError || err.Code == ErrNotHolder {
		return nil
	}
	if err.Code == ErrPluginFault && attempts < outcomeFaultsMax {
		return nil
	}
	return err
}
