package polls

import (
	"context"
	"fmt"
	"time"
)

// Request is a request in the session.
type Request struct {
	Method, Path string
	Body         []byte
	// Number is that of a write, or zero.
	Number uint64
	// Wait is the time for which the request asks the server to wait.
	Wait time.Duration
	// MayBlock is true if a healthy server can keep the request waiting.
	MayBlock bool
}

func post(path, body string) Request { return Request{Method: "POST", Path: path, Body: []byte(body)} }

// Sender makes one attempt at the session's server.
type Sender func(ctx context.Context, r Request) Response

// Response is the result of an attempt.
type Response struct {
	// Status is 0 if no whole response has arrived.
	Status int
	Body   []byte
	// IsReply is true for the cluster's decision about a write or a wait.
	IsReply bool
	// IsSent is false if the request cannot have reached a server, and IsCopied true if it was sent several times.
	IsSent, IsCopied bool
	// IsForeign is true if no Folkmoot server has written the response.
	IsForeign bool
	Err       *Error
	// Source is the host's form of the response, or nil if this package has created it.
	Source any
}

// Code is a code of the manual's page on errors.
type Code string

const (
	badArguments    = Code("bad-arguments")
	badReply        = Code("bad-reply")
	badRequest      = Code("bad-request")
	noRoute         = Code("no-route")
	numberReused    = Code("number-reused")
	sessionEnded    = Code("session-ended")
	tooLarge        = Code("too-large")
	unauthenticated = Code("unauthenticated")
	unknownWait     = Code("unknown-wait")
	upgradeNeeded   = Code("upgrade-needed")
	wrongNumber     = Code("wrong-number")
)

// Error has the facts of a failure by which the polls decide. Programs get it as a folkmoot.Error.
type Error struct {
	Code, Cause               Code
	Message                   string
	Retryable, OutcomeUnknown bool
	// Source is the host's form of the error, or nil if this package has created it.
	Source error
}

func (c Code) because(format string, arguments ...any) *Error {
	return &Error{Code: c, Message: fmt.Sprintf(format, arguments...)}
}

// unknown returns a copy for a request that may have taken effect.
func (e Error) unknown() *Error {
	e.OutcomeUnknown, e.Retryable = true, false
	return &e
}
