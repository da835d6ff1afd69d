package polls

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

const (
	// pollPatience is the longest time for which one request waits for the result of a wait.
	pollPatience = 20 * time.Second
	// checkSpacing is the least average time between the checks of a session's waits that keep no connection.
	checkSpacing = 2 * time.Millisecond
)

// Poll returns the result of a wait, or false if the context ends first.
func (p *Polls) Poll(ctx context.Context, path string, isCancelled bool) (Response, bool) {
	mayBlock, end := p.host.BeginWait()
	defer end()
	var pause retry.Backoff
	patience := p.Patience
	if p.host.Status().pollsBriefly() {
		patience = p.EventQuiet / 2
	}
	send := p.host.Attempts(patience)
	for {
		if err := p.host.Ended(); err != nil {
			return Response{Err: err.unknown()}, true
		}
		if ctx.Err() != nil {
			return Response{Err: p.host.Interrupted(ctx)}, false
		}
		switch result := p.askForResult(ctx, send, path, mayBlock, isCancelled); {
		case result.IsReply:
			return result, true
		case result.Status == http.StatusAccepted:
			pause = retry.Backoff{}
			select {
			case <-mayBlock:
			case <-time.After(p.host.Status().checkPause()):
			case <-ctx.Done():
			case <-p.Ctx.Done():
			}
		case result.Err != nil && result.Err.Code == unknownWait:
			return Response{Err: result.Err.unknown()}, true
		default:
			p.sleep(ctx, pause.Next(retry.LongestPause))
		}
	}
}

// pollsBriefly reports whether the polls themselves show a dead server within 3 s. Servers that do not send
// Folkmoot-Seen get few polls, because each one at another server can wait for the disks, or move the session.
func (s Status) pollsBriefly() bool { return s.MayBeBalanced && s.HasSeen }

func (s Status) checkPause() time.Duration {
	return retry.Jitter(max(retry.LongestPause, time.Duration(s.Waits)*checkSpacing))
}

func (p *Polls) askForResult(ctx context.Context, send Sender, path string, mayBlock <-chan struct{}, isCancelled bool) Response {
	var block time.Duration
	select {
	case <-mayBlock:
		status := p.host.Status()
		if block = pollPatience; status.MayBeBalanced {
			// The heartbeats do not show whether the server of this request hangs.
			block = min(block, p.Timeout/2)
		}
		if status.pollsBriefly() {
			block = min(block, p.EventQuiet)
		}
	default:
		select {
		case p.Readers <- struct{}{}:
			defer func() { <-p.Readers }()
		case <-ctx.Done():
			return Response{Err: p.host.Interrupted(ctx)}
		}
	}
	path = fmt.Sprintf("%s?wait_ms=%d", path, block.Milliseconds())
	return send(ctx, Request{Method: "GET", Path: path, Wait: block, MayBlock: block > 0 && !isCancelled})
}
