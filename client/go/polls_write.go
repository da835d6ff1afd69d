package folkmoot

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

func (p *polls) execute(w *write, deliver func(response)) {
	s := p.Session
	result := p.exchange(w)
	var waiting struct{ Wait uint64 }
	if result.status != http.StatusAccepted || result.decode(&waiting) != nil {
		deliver(result)
		return
	}
	w.mu.Lock()
	w.last = nil
	w.mu.Unlock()
	w.isWaiting.raise()
	path := fmt.Sprintf("/v1/session/waits/%d", waiting.Wait)
	result, hasEnded := s.poll(w.wanted, path, false)
	if !hasEnded {
		// The wait can end with a grant before the cancellation arrives, so its result is still needed.
		s.insist(s.ctx, newRequest("POST", path+"/cancel", object{}))
		result, _ = s.poll(s.ctx, path, true)
	}
	if w.onReply != nil {
		w.onReply(result)
	}
	deliver(result)
	s.insist(s.ctx, newRequest("POST", "/v1/session/acknowledge", object{"waits": []uint64{waiting.Wait}}))
}

// exchange numbers a write, and repeats it until its outcome is certain or the session has ended.
func (p *polls) exchange(w *write) response {
	s := p.Session
	unwanted := w.wanted.Done()
	if w.isOwed {
		unwanted = nil
	}
	select {
	case w.number = <-p.number:
	case <-unwanted:
		return response{err: s.interrupted(w.wanted, nil)}
	case <-s.ctx.Done():
		return response{err: s.ended()}
	}
	next := w.number
	defer func() { p.number <- next }()

	var pause retry.Backoff
	// unserved is the refusal of a server whose release lacks the route, or one of its arguments.
	var unserved *Error
	refusals := refusals{session: s}
	patience := s.patience(writePatience)
	for isUncertain := false; ; s.sleep(s.ctx, pause.Next(retryPause)) {
		if err := s.ended(); err != nil {
			if isUncertain {
				err = err.unknown()
			}
			return response{err: err}
		}
		w.mu.Lock()
		isDropped := !isUncertain && !w.isOwed && w.wanted.Err() != nil
		w.mayHaveEffect = !isDropped
		w.mu.Unlock()
		if isDropped {
			return response{err: s.interrupted(w.wanted, nil)}
		}

		sent := w.request
		if unserved != nil {
			// A newer server may have consumed the number. An empty write settles that at any server.
			sent = newRequest("POST", "/v1/session/acknowledge", object{"waits": []uint64{}})
			if w.isRecent {
				// A server that has not seen the first write returns its reply, and its success looks like that
				// of an empty write. So this one is always refused: no version is as high.
				check := object{"op": "check", "path": "/", "version": uint64(1) << 52}
				sent = newRequest("POST", "/v1/multi", object{"operations": []object{check}})
			}
			sent.number = w.number
		}
		result := s.attempt(s.ctx, sent, patience.next)
		patience.record(result.err)
		if unserved != nil && (result.isReply() || result.err != nil && result.err.Code == ErrNumberReused) {
			next++
			if w.isRecent && result.isReply() && result.err != nil {
				// Whichever write has the number, it was refused, so no attempt has had an effect.
				return response{err: unserved}
			}
			return response{err: unserved.unknown()}
		}
		if result.isReply() {
			next++
			if w.onReply != nil {
				w.onReply(result)
			}
			if errors.Is(result.err.plain(), ErrGuardFailed) {
				s.beatNow.raise()
			}
			return result
		}
		if result.err == nil {
			result.err = ErrBadReply.because("the response lacks Folkmoot-Next-Request: check the proxy").unknown()
			result.isForeign = true
		}
		// The refusal of one copy does not show what has become of the others.
		isUncertain = isUncertain || result.isCopied && result.isSent
		switch err := result.err; {
		case err.Code == ErrWrongNumber || err.Code == ErrNumberReused:
			s.end(ErrSessionEnded.because("the session's writes are out of order: %s", err.Message))
		case err.OutcomeUnknown || result.status == 0 && result.isSent:
			isUncertain = true
		case err.Retryable && result.status != 0:
			// A balancer can have tried another server first, as nginx does with PUT and DELETE.
			isUncertain = true
		case result.status == 0 || err.Code == ErrSessionEnded:
		case w.hasOutcome && !isUncertain && result.status == http.StatusRequestEntityTooLarge:
			// A proxy can still pass the release without the outcome.
			return result
		case w.isOwed && !w.isOptional && (result.isForeign || err.Code == ErrUnauthenticated):
			// Heartbeats can still succeed, and would keep the grant for ever.
		case w.isRecent && !result.isForeign && (err.Code == ErrBadRequest || err.Code == ErrBadArguments):
			unserved = ErrUpgradeNeeded.because("the server refuses a request that needs release 0.1.3: %s", err.Message)
			if !isUncertain {
				return response{err: unserved}
			}
		case !isUncertain || !result.isForeign && (err.Code == ErrBadRequest || err.Code == ErrTooLarge):
			// No attempt has consumed the number: every server refuses a malformed request. Proxies can differ.
			return result
		case err.Code == ErrNoRoute:
			unserved = err
		}
		w.mu.Lock()
		w.mayHaveEffect, w.last = isUncertain, result.err
		w.mu.Unlock()
		refusals.record(sent, result)
	}
}

// refusals is an unbroken series of refusals of a write that the session can neither drop nor skip.
type refusals struct {
	session  *Session
	hasBegun bool
	deadline instant
}

// record ends the session if the series has lasted too long. The session then sends no close, so the cluster
// keeps its grants until their leases have run out.
func (r *refusals) record(sent request, result response) {
	s, err := r.session, result.err
	isRefused := !err.Retryable && (result.isForeign || result.status/100 == 4)
	// A session outlives an outage. If it stays active for a whole timeout, its heartbeats pass the proxy.
	limit := max(s.timeout, s.client.config.RequestTimeout)
	switch now := s.client.now(); {
	case !isRefused || s.State() != Active:
		r.hasBegun = false
	case !r.hasBegun:
		r.hasBegun, r.deadline = true, now.add(limit)
	case now.until(r.deadline) <= 0:
		ended := ErrSessionEnded.because(
			"the session has ended because %s %s was refused for %v: %s", sent.method, sent.path, limit, err.Message)
		ended.Cause = err.Code
		s.end(ended)
	}
}
