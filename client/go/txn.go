package folkmoot

import (
	"context"
	"maps"
	"slices"
)

// Op is an operation of a [Txn].
type Op struct {
	kind, path string
	fields     object
	options
	err *Error
}

func newOp(kind, path string, data []byte, opts []Option, allowed ...string) Op {
	o, err := collect(kind, opts, allowed...)
	if err == nil {
		err = checkPath(path)
	}
	op := Op{kind: kind, path: path, fields: object{}, options: o, err: err}
	if kind == "create" || kind == "set" {
		putValue(op.fields, data)
	}
	if kind == "create" {
		op.fields["ephemeral"], op.fields["sequential"] = o.ephemeral, o.sequential
	}
	if o.ttl != nil {
		op.fields["ttl_ms"] = max(o.ttl.Milliseconds(), 0)
	}
	if o.removeTTL {
		op.fields["remove_ttl"] = true
	}
	if o.version != nil {
		op.fields["version"] = *o.version
	}
	return op
}

// OpCheck requires that a node exists. It has the option [WithVersion].
func OpCheck(path string, opts ...Option) Op { return newOp("check", path, nil, opts, "WithVersion") }

// OpCreate creates a node. It has the options [WithEphemeral], [WithSequential] and [WithTTL].
func OpCreate(path string, data []byte, opts ...Option) Op {
	return newOp("create", path, data, opts, "WithEphemeral", "WithSequential", "WithTTL")
}

// OpSet replaces the value of a node. It has the options [WithVersion], [WithTTL] and [WithoutTTL].
func OpSet(path string, data []byte, opts ...Option) Op {
	return newOp("set", path, data, opts, "WithVersion", "WithTTL", "WithoutTTL")
}

// OpDelete deletes a node. It has the option [WithVersion].
func OpDelete(path string, opts ...Option) Op { return newOp("delete", path, nil, opts, "WithVersion") }

// Txn is a transaction: its operations take effect together, or not at all. Each one sees the effects of
// those before it. If and Then return extended copies.
type Txn struct {
	session *Session
	ctx     context.Context
	guards  []Guard
	ops     []Op
}

// TxnResult is the result of a transaction.
type TxnResult struct {
	Zxid Zxid
	// Results has an item for each operation.
	Results []Result
}

// Txn begins a transaction. Nothing is sent before [Txn.Commit].
func (s *Session) Txn(ctx context.Context) Txn { return Txn{session: s, ctx: ctx} }

// If adds guards, which are checked before the first operation.
func (t Txn) If(guards ...Guard) Txn {
	t.guards = slices.Concat(t.guards, guards)
	return t
}

// Then adds operations.
func (t Txn) Then(ops ...Op) Txn {
	t.ops = slices.Concat(t.ops, ops)
	return t
}

// Commit executes the transaction. If an operation is refused, the error is [ErrMultiRefused], and also
// matches the code of that operation.
func (t Txn) Commit() (TxnResult, error) {
	operations := make([]object, len(t.ops))
	for i, op := range t.ops {
		if op.err != nil {
			return TxnResult{}, op.err
		}
		operations[i] = object{"op": op.kind, "path": op.path}
		maps.Copy(operations[i], op.fields)
	}
	r := newRequest("POST", "/v1/multi", withGuards(object{"operations": operations}, t.guards))
	var result TxnResult
	err := t.session.write(t.ctx, r, nil).decode(&result)
	for i := range result.Results {
		result.Results[i].Zxid = result.Zxid
	}
	return result, err.plain()
}
