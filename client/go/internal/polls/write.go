package polls

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

// Write is a numbered write. Once it may have reached a server, it is repeated until it has a reply (rule R10).
type Write struct {
	Request
	Caller
	// Wanted ends when the caller gives up. The write is then dropped if possible, and its wait cancelled.
	Wanted context.Context
	// IsOwed keeps the write from being dropped. With IsOptional, its caller handles a refusal.
	IsOwed, IsOptional bool
	// HasOutcome is true for a release that can be sent again without the outcome of the work.
	HasOutcome bool
	// IsRecent is true for a write with arguments that servers of 0.1.2 and earlier refuse.
	IsRecent bool
}

// Caller follows the progress of a write.
type Caller interface {
	// Begin precedes each attempt. It returns false to drop the write, which it must not do with isUncertain.
	Begin(isUncertain bool) bool
	// Failed follows an attempt that will be repeated. With isUncertain, the write may have taken effect.
	Failed(err *Error, isUncertain bool)
	// Replied gets the reply before the next write is sent.
	Replied(reply Response)
	// Waiting is called when the call waits in the cluster, and Waited with the result of that wait.
	Waiting()
	Waited(result Response)
}

// Execute passes the reply to deliver, or the result of the wait if the call waits.
func (p *Polls) Execute(w Write, deliver func(Response)) {
	result := p.exchange(w)
	var waiting struct{ Wait uint64 }
	if result.Status != http.StatusAccepted || json.Unmarshal(result.Body, &waiting) != nil {
		deliver(result)
		return
	}
	w.Waiting()
	path := fmt.Sprintf("/v1/session/waits/%d", waiting.Wait)
	result, hasEnded := p.Poll(w.Wanted, path, false)
	if !hasEnded {
		// The wait can end with a grant before the cancellation arrives, so its result is still needed.
		p.host.Insist(post(path+"/cancel", "{}"))
		result, _ = p.Poll(p.Ctx, path, true)
	}
	w.Waited(result)
	deliver(result)
	p.host.Insist(post("/v1/session/acknowledge", fmt.Sprintf(`{"waits":[%d]}`, waiting.Wait)))
}

// exchange numbers a write, and repeats it until its outcome is certain or the session has ended.
func (p *Polls) exchange(w Write) Response {
	unwanted := w.Wanted.Done()
	if w.IsOwed {
		unwanted = nil
	}
	select {
	case w.Number = <-p.number:
	case <-unwanted:
		return Response{Err: p.host.Interrupted(w.Wanted)}
	case <-p.Ctx.Done():
		return Response{Err: p.host.Ended()}
	}
	next := w.Number
	defer func() { p.number <- next }()

	var pause retry.Backoff
	// unserved is the refusal of a server whose release lacks the route, or one of its arguments.
	var unserved *Error
	refusals := refusals{polls: p}
	send := p.host.Attempts(p.Patience)
	for isUncertain := false; ; p.sleep(p.Ctx, pause.Next(retry.LongestPause)) {
		if err := p.host.Ended(); err != nil {
			if isUncertain {
				err = err.unknown()
			}
			return Response{Err: err}
		}
		if !w.Begin(isUncertain) {
			return Response{Err: p.host.Interrupted(w.Wanted)}
		}

		sent := w.Request
		if unserved != nil {
			// A newer server may have consumed the number. An empty write settles that at any server.
			sent = post("/v1/session/acknowledge", `{"waits":[]}`)
			if w.IsRecent {
				// A server that has not seen the first write returns its reply, and its success looks like that
				// of an empty write. So this one is always refused: no version is as high.
				check := fmt.Sprintf(`{"op":"check","path":"/","version":%d}`, uint64(1)<<52)
				sent = post("/v1/multi", `{"operations":[`+check+`]}`)
			}
			sent.Number = w.Number
		}
		result := send(p.Ctx, sent)
		if unserved != nil && (result.IsReply || result.Err != nil && result.Err.Code == numberReused) {
			next++
			if w.IsRecent && result.IsReply && result.Err != nil {
				// Whichever write has the number, it was refused, so no attempt has had an effect.
				return Response{Err: unserved}
			}
			return Response{Err: unserved.unknown()}
		}
		if result.IsReply {
			next++
			w.Replied(result)
			return result
		}
		if result.Err == nil {
			result.Err = badReply.because("the response lacks Folkmoot-Next-Request: check the proxy").unknown()
			result.IsForeign = true
		}
		// The refusal of one copy does not show what has become of the others.
		isUncertain = isUncertain || result.IsCopied && result.IsSent
		switch err := result.Err; {
		case err.Code == wrongNumber || err.Code == numberReused:
			p.host.End(sessionEnded.because("the session's writes are out of order: %s", err.Message))
		case err.OutcomeUnknown || result.Status == 0 && result.IsSent:
			isUncertain = true
		case err.Retryable && result.Status != 0:
			// A balancer can have tried another server first, as nginx does with PUT and DELETE.
			isUncertain = true
		case result.Status == 0 || err.Code == sessionEnded:
		case w.HasOutcome && !isUncertain && result.Status == http.StatusRequestEntityTooLarge:
			// A proxy can still pass the release without the outcome.
			return result
		case w.IsOwed && !w.IsOptional && (result.IsForeign || err.Code == unauthenticated):
			// Heartbeats can still succeed, and would keep the grant for ever.
		case w.IsRecent && !result.IsForeign && (err.Code == badRequest || err.Code == badArguments):
			unserved = upgradeNeeded.because("the server refuses a request that needs release 0.1.3: %s", err.Message)
			if !isUncertain {
				return Response{Err: unserved}
			}
		case !isUncertain || !result.IsForeign && (err.Code == badRequest || err.Code == tooLarge):
			// No attempt has consumed the number: every server refuses a malformed request. Proxies can differ.
			return result
		case err.Code == noRoute:
			unserved = err
		}
		w.Failed(result.Err, isUncertain)
		refusals.record(sent, result)
	}
}

// refusals is an unbroken series of refusals of a write that the session can neither drop nor skip.
type refusals struct {
	polls *Polls
	// began is nil outside a series.
	began Stopwatch
}

// record ends the session if the series has lasted too long. The session then sends no close, so the cluster
// keeps its grants until their leases have run out.
func (r *refusals) record(sent Request, result Response) {
	p, err := r.polls, result.Err
	isRefused := !err.Retryable && (result.IsForeign || result.Status/100 == 4)
	// A session outlives an outage. If it stays active for a whole timeout, its heartbeats pass the proxy.
	limit := max(p.Timeout, p.RequestTimeout)
	switch {
	case !isRefused || !p.host.Status().IsActive:
		r.began = nil
	case r.began == nil:
		r.began = p.Clock.Start()
	case r.began.Left(limit) <= 0:
		ended := sessionEnded.because(
			"the session has ended because %s %s was refused for %v: %s", sent.Method, sent.Path, limit, err.Message)
		ended.Cause = err.Code
		p.host.End(ended)
	}
}
