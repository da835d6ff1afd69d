package folkmoot

import (
	"context"
	"errors"
	"fmt"
)

// Code is the kind of an error, and a target for [errors.Is]. Each code on the manual's page on errors has
// a constant. For a code of your plugin, write Code("sold-out").
//
// [ErrOutcomeUnknown] matches each error whose request may have taken effect, or may still do so.
// [ErrNoAnswer] means that the call has given up, and has no effect.
//
// A [Grant] or a [Partition] ends with one of these causes, which [context.Cause] returns:
//
//   - [ErrJeopardy]: the lease ends soon.
//   - [ErrRevoked]: an operator demands the grant back, or the partition moves.
//   - [ErrGrantLost]: another session can be the holder.
//   - [ErrReleased]: this program has released it.
//   - [ErrMemberLeft]: the partition's owner leaves its group.
//   - [ErrSessionEnded]: the session was closed or has expired.
type Code string

// Error returns the code.
func (c Code) Error() string { return string(c) }

// because formats like [fmt.Errorf], and so can wrap other errors.
func (c Code) because(format string, arguments ...any) *Error {
	wrapped := fmt.Errorf(format, arguments...)
	return &Error{Code: c, Message: wrapped.Error(), wrapped: wrapped}
}

// Error is the failure of a request. If a context has ended the request, [errors.Is] also finds that
// context's error and cause.
type Error struct {
	Code    Code   `json:"code"`
	Message string `json:"message"`
	// Retryable is true if the same call can succeed later, and is safe to repeat.
	Retryable bool `json:"retryable"`
	// OutcomeUnknown is true if the request may have taken effect. It takes effect before the session's
	// next write or read, or never.
	OutcomeUnknown bool `json:"outcome_unknown"`
	// Details are the facts of a plugin's rejection.
	Details map[string]string `json:"details"`
	// Index and Cause are the place and the code of the refused operation, for [ErrMultiRefused]. Cause is
	// [ErrNoServerReachable] if a wait for a grant has timed out because of an outage.
	Index int  `json:"index"`
	Cause Code `json:"cause"`
	// Branch is "else" if Index is a place among the operations of [Txn.Else], and otherwise empty.
	Branch string `json:"branch,omitempty"`
	// Version is that of the node, for [ErrBadVersion] outside a transaction.
	Version uint64 `json:"version"`

	wrapped error
}

// Error returns the message and the code.
func (e *Error) Error() string { return fmt.Sprintf("folkmoot: %s (%s)", e.Message, e.Code) }

// Is reports whether target is the error's Code or Cause.
func (e *Error) Is(target error) bool {
	code, ok := target.(Code)
	return ok && code != "" && (code == e.Code || code == e.Cause || code == ErrOutcomeUnknown && e.OutcomeUnknown)
}

// Unwrap returns the underlying error, such as that of a context or a connection.
func (e *Error) Unwrap() error { return e.wrapped }

// unknown returns a copy for a request that may have taken effect.
func (e *Error) unknown() *Error {
	marked := *e
	marked.OutcomeUnknown, marked.Retryable = true, false
	return &marked
}

// plain keeps a nil pointer from becoming an error that is not nil.
func (e *Error) plain() error {
	if e == nil {
		return nil
	}
	return e
}

// reasonOf returns the error of a context together with its cause.
func reasonOf(ctx context.Context) error {
	err, cause := ctx.Err(), context.Cause(ctx)
	if errors.Is(cause, err) {
		return cause
	}
	return fmt.Errorf("%w: %w", err, cause)
}

// gaveUp returns the error of a call that has stopped waiting. last is its latest failed attempt, or nil.
func gaveUp(reason error, mayHaveEffect bool, last *Error) *Error {
	if last != nil {
		reason = fmt.Errorf("%w; the last attempt: %s", reason, last.Message)
	}
	if mayHaveEffect {
		return ErrOutcomeUnknown.because("the request may have taken effect: %w", reason).unknown()
	}
	failure := ErrNoAnswer.because("the request has no answer: %w", reason)
	failure.Retryable = true
	return failure
}
