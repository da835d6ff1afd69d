package folkmoot

import (
	"context"
	"errors"
	"time"

	"github.com/folkmoot/folkmoot/client/go/internal/polls"
)

// pollsHost is a session as a [polls.Host]. It is a type of its own, because its methods are not for programs.
type pollsHost struct {
	session *Session
	// named is the place of the last grant that a heartbeat has named.
	named int
}

func (h *pollsHost) Status() polls.Status {
	s := h.session
	s.mu.Lock()
	renewed := s.renewed
	s.mu.Unlock()
	return polls.Status{
		Servers: s.client.serverCount(), MayBeBalanced: s.client.mayBeBalanced(), HasSeen: s.seen.Load() != 0,
		IsActive: s.State() == Active, IsListening: s.listeners.Load() > 0, Waits: s.waits.count(), Renewed: renewed,
	}
}

func (h *pollsHost) Ended() *polls.Error     { return errorForPolls(h.session.ended()) }
func (h *pollsHost) End(reason *polls.Error) { h.session.end(errorFromPolls(reason)) }

func (h *pollsHost) Interrupted(ctx context.Context) *polls.Error {
	return errorForPolls(h.session.interrupted(ctx, nil))
}

func (h *pollsHost) Ping(ctx context.Context, server int) bool {
	s := h.session
	// This request needs no leader, and counts for no rate limit.
	return !s.client.send(ctx, s.pools().heartbeats, server, request{method: "HEAD", path: "/v1/openapi.json"}, writePatience).isServerFailure()
}

func (h *pollsHost) Link() polls.Link { return linkForPolls(h.session, h.session.currentLink()) }

func linkForPolls(s *Session, l *link) polls.Link {
	return polls.Link{Round: s.client.round(l.server), Ctx: l.ctx, ContinueAt: func(server int) {
		s.recordSignOfLife()
		if server != l.server {
			s.pools().requests.CloseIdleConnections()
			s.move(l, server)
			s.beatNow.raise()
		}
	}}
}

func (h *pollsHost) Attempts(first time.Duration) polls.Sender {
	patience := h.session.patience(writePatience)
	patience.next = min(patience.next, first)
	return func(ctx context.Context, r polls.Request) polls.Response {
		result := h.session.attempt(ctx, requestFromPolls(r), r.Wait+patience.next)
		patience.record(result.err)
		return polls.Response{
			Status: result.status, Body: result.body, Err: errorForPolls(result.err), Source: result,
			IsReply: result.isReply(), IsSent: result.isSent, IsCopied: result.isCopied, IsForeign: result.isForeign,
		}
	}
}

func (h *pollsHost) Insist(r polls.Request) { h.session.insist(h.session.ctx, requestFromPolls(r)) }

func (h *pollsHost) BeginWait() (<-chan struct{}, func()) {
	s := h.session
	place := s.waits.enter()
	s.listeners.Add(1)
	return place, func() { s.listeners.Add(-1); s.waits.leave(place) }
}

// pollsCaller is a write as a [polls.Caller].
type pollsCaller struct {
	session *Session
	*write
}

func (c pollsCaller) Begin(isUncertain bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mayHaveEffect = isUncertain || c.isOwed || c.wanted.Err() == nil
	return c.mayHaveEffect
}

func (c pollsCaller) Failed(err *polls.Error, isUncertain bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mayHaveEffect, c.last = isUncertain, errorFromPolls(err)
}

func (c pollsCaller) Replied(reply polls.Response) {
	c.Waited(reply)
	if errors.Is(errorFromPolls(reply.Err).plain(), ErrGuardFailed) {
		c.session.beatNow.raise()
	}
}

func (c pollsCaller) Waiting() {
	c.mu.Lock()
	c.last = nil
	c.mu.Unlock()
	c.isWaiting.raise()
}

func (c pollsCaller) Waited(result polls.Response) {
	if c.onReply != nil {
		c.onReply(responseFromPolls(result))
	}
}

type pollsClock struct{ client *Client }

func (c pollsClock) Start() polls.Stopwatch                 { return stopwatch{c.client, c.client.now()} }
func (c pollsClock) After(d time.Duration) <-chan time.Time { return c.client.after(d) }

type stopwatch struct {
	client *Client
	began  instant
}

func (w stopwatch) Elapsed() time.Duration              { return w.began.until(w.client.now()) }
func (w stopwatch) Left(of time.Duration) time.Duration { return w.client.now().until(w.began.add(of)) }

func requestFromPolls(r polls.Request) request {
	return request{method: r.Method, path: r.Path, body: r.Body, number: r.Number, mayBlock: r.MayBlock}
}

func responseFromPolls(r polls.Response) response {
	result, _ := r.Source.(response)
	result.isForeign, result.err = r.IsForeign, errorFromPolls(r.Err)
	return result
}

func errorForPolls(e *Error) *polls.Error {
	if e == nil {
		return nil
	}
	return &polls.Error{Code: polls.Code(e.Code), Message: e.Message, Retryable: e.Retryable, OutcomeUnknown: e.OutcomeUnknown, Source: e}
}

func errorFromPolls(e *polls.Error) *Error {
	if e == nil {
		return nil
	}
	err, hasSource := e.Source.(*Error)
	if !hasSource {
		err = Code(e.Code).because("%s", e.Message)
		err.Cause = Code(e.Cause)
	}
	if e.OutcomeUnknown && !e.Retryable {
		return err.unknown()
	}
	return err
}
