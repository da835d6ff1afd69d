package folkmoot

import (
	"context"
	"errors"
	"net/url"
	"slices"
)

// Put sets the value of a node, or creates the node if it is missing, in one request. The result's Version is
// 0 if it has created the node. It has the options [WithParents], [WithTTL], [WithoutTTL] and [WithGuard].
//
// With servers of release 0.1.2 or earlier, it takes several requests.
func (s *Session) Put(ctx context.Context, path string, data []byte, opts ...Option) (Result, error) {
	op := newOp("put", path, data, opts, "WithParents", "WithTTL", "WithoutTTL", "WithGuard")
	if op.err != nil {
		return Result{}, op.err
	}
	query := url.Values{"create": {"true"}}
	if op.parents {
		query.Set("parents", "true")
	}
	r := newRequest("PUT", withQuery("/v1/nodes"+escapePath(path), query), withGuards(op.fields, op.guards))
	r.isRecent = true
	var result Result
	err := s.write(ctx, r, nil).decode(&result)
	if err != nil && err.Code == ErrUpgradeNeeded && !err.OutcomeUnknown {
		return s.putInSteps(ctx, path, data, opts)
	}
	return result, err.plain()
}

// putInSteps is the put for earlier releases. Another round follows only if another client has created the
// node in between.
func (s *Session) putInSteps(ctx context.Context, path string, data []byte, opts []Option) (Result, error) {
	without := func(name string) []Option {
		return slices.DeleteFunc(slices.Clone(opts), func(option Option) bool { return option.name == name })
	}
	for {
		if result, err := s.Set(ctx, path, data, without("WithParents")...); !errors.Is(err, ErrNoNode) {
			return result, err
		}
		if result, err := s.Create(ctx, path, data, without("WithoutTTL")...); !errors.Is(err, ErrNodeExists) {
			return result, err
		}
	}
}
