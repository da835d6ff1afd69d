package folkmoot

import (
	"context"
	"encoding/json"
	"maps"
	"strings"
)

// Call calls an operation of the plugin at a mount. It has the option [WithGuard].
//
// The argument is sent as JSON, or unchanged if it is a []byte; nil is {}. The reply is parsed into reply,
// or copied if that is a *[]byte, or discarded if it is nil.
//
// A call can wait in the cluster without a limit. The end of the context cancels that wait, but does not
// undo what the plugin has done. So take grants with [Session.Hold].
func (s *Session) Call(ctx context.Context, mount, operation string, argument, reply any, opts ...Option) error {
	o, err := collect("Call", opts, "WithGuard")
	if err != nil {
		return err
	}
	r, err := newCall(mount, operation, argument, o.guards...)
	if err != nil {
		return err
	}
	return s.write(ctx, r, nil).decodeReply(reply).plain()
}

func newCall(mount, operation string, argument any, guards ...Guard) (request, *Error) {
	mount = strings.TrimSuffix(mount, "/")
	if err := checkPath(mount); err != nil {
		return request{}, err
	}
	body := withGuards(object{"operation": operation}, guards)
	if data, ok := argument.([]byte); ok {
		putValue(body, data)
	} else if argument != nil {
		encoded, err := marshal(argument)
		if err != nil {
			return request{}, ErrBadArguments.because("JSON cannot represent the argument of %s: %w", operation, err)
		}
		body["argument"] = json.RawMessage(encoded)
	}
	return newRequest("POST", "/v1/call"+escapePath(mount), body), nil
}

func (r response) decodeReply(into any) *Error {
	var called struct {
		value
		Reply json.RawMessage
	}
	if err := r.decode(&called); err != nil || into == nil {
		return err
	}
	reply := []byte(called.Reply)
	if reply == nil {
		reply = called.bytes()
	}
	if raw, ok := into.(*[]byte); ok {
		*raw = reply
	} else if err := json.Unmarshal(reply, into); err != nil {
		return ErrBadReply.because("the call has taken effect, but its reply is unreadable: %w", err).unknown()
	}
	return nil
}

// receipt is a grant as recipes describe it. Its guard is relative to the mount.
type receipt struct {
	Token Zxid   `json:"token"`
	Guard string `json:"guard"`
	// endsByItself is true for a delivery, whose refused release is not worth the session.
	endsByItself bool
}

func (r receipt) guardAt(mount string) Guard {
	return Guard{Path: strings.TrimSuffix(mount, "/") + "/" + r.Guard, Token: r.Token}
}

// settle passes a receipt to an operation that ends its grant, and repeats that after temporary refusals.
// The context only cancels its wait. more and onReply can be nil.
func (s *Session) settle(wanted context.Context, mount, operation string, r receipt, more object, onReply func(response)) *Error {
	argument := object{"token": r.Token, "guard": r.Guard}
	maps.Copy(argument, more)
	call, err := newCall(mount, operation, argument)
	if err != nil {
		return err
	}
	call.hasOutcome = more[outcomeKey] != nil
	call.onReply, call.isOptional = onReply, r.endsByItself
	return s.insist(wanted, call).err
}
