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
	if kind == "create" || kind == "set" || kind == "put" {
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

// OpPut sets the value of a node, or creates the node if it is missing. It has the options [WithParents],
// [WithTTL] and [WithoutTTL].
func OpPut(path string, data []byte, opts ...Option) Op {
	op := newOp("put", path, data, opts, "WithParents", "WithTTL", "WithoutTTL")
	op.fields["parents"] = op.parents
	return op
}

// OpGet reads a node, which need not exist. [TxnResult.Node] returns it.
func OpGet(path string) Op { return newOp("get", path, nil, nil) }

// OpDelete deletes a node. It has the option [WithVersion].
func OpDelete(path string, opts ...Option) Op { return newOp("delete", path, nil, opts, "WithVersion") }

// Txn is a transaction: its operations take effect together, or not at all. Each one sees the effects of
// those before it. If, When, Then and Else return extended copies.
//
// With servers of release 0.1.2 or earlier, a transaction with [Txn.When], [OpPut] or [OpGet] fails with
// [ErrUpgradeNeeded].
type Txn struct {
	session         *Session
	ctx             context.Context
	guards          []Guard
	comparisons     []Cmp
	then, otherwise []Op
}

// TxnResult is the result of a transaction.
type TxnResult struct {
	Zxid Zxid
	// Results has an item for each executed operation.
	Results []Result
	// Succeeded is true if all conditions of [Txn.When] have held. If not, the operations of [Txn.Else] were
	// executed.
	Succeeded bool

	nodes map[string]*Node
}

// Node returns the node that the last [OpGet] of a path has found. It returns nil if the node was missing, or
// if no executed operation has read it.
func (r TxnResult) Node(path string) *Node { return r.nodes[path] }

// Txn begins a transaction. Nothing is sent before [Txn.Commit].
func (s *Session) Txn(ctx context.Context) Txn { return Txn{session: s, ctx: ctx} }

// If adds guards, which are checked first. If one does not hold, the transaction fails with [ErrGuardFailed],
// and not even the operations of [Txn.Else] are executed.
func (t Txn) If(guards ...Guard) Txn {
	t.guards = slices.Concat(t.guards, guards)
	return t
}

// When adds conditions. A failed one is no error: check [TxnResult.Succeeded].
func (t Txn) When(comparisons ...Cmp) Txn {
	t.comparisons = slices.Concat(t.comparisons, comparisons)
	return t
}

// Then adds the operations that are executed if all conditions of [Txn.When] hold.
func (t Txn) Then(ops ...Op) Txn {
	t.then = slices.Concat(t.then, ops)
	return t
}

// Else adds the operations that are executed if any condition of [Txn.When] fails.
func (t Txn) Else(ops ...Op) Txn {
	t.otherwise = slices.Concat(t.otherwise, ops)
	return t
}

// Commit executes the transaction. If an operation is refused, the error is [ErrMultiRefused], and also
// matches the code of that operation. If it would write and read too much, the error is [ErrTooLarge].
func (t Txn) Commit() (TxnResult, error) {
	r, err := t.request()
	if err != nil {
		return TxnResult{}, err
	}
	var reply struct {
		Zxid      Zxid
		Succeeded bool
		Results   []struct {
			Result
			Found *nodeBody `json:"node"`
		}
	}
	if err := t.session.write(t.ctx, r, nil).decode(&reply); err != nil {
		return TxnResult{}, err
	}
	// Earlier releases do not send the key.
	succeeded := reply.Succeeded || len(t.comparisons) == 0
	executed := t.then
	if !succeeded {
		executed = t.otherwise
	}
	result := TxnResult{Zxid: reply.Zxid, Results: make([]Result, len(reply.Results)), Succeeded: succeeded}
	for i, item := range reply.Results {
		item.Zxid = reply.Zxid
		if item.Found != nil {
			node := item.Found.at(reply.Zxid)
			item.Node = &node
		}
		if i < len(executed) && executed[i].kind == "get" {
			if result.nodes == nil {
				result.nodes = map[string]*Node{}
			}
			result.nodes[item.Path] = item.Node
		}
		result.Results[i] = item.Result
	}
	return result, nil
}

func (t Txn) request() (request, *Error) {
	isPutOrGet := func(op Op) bool { return op.kind == "put" || op.kind == "get" }
	isRecent := len(t.comparisons) > 0 || slices.ContainsFunc(t.then, isPutOrGet)
	for _, op := range slices.Concat(t.then, t.otherwise) {
		if op.err != nil {
			return request{}, op.err
		}
		// The server's refusal would look like that of an earlier release.
		if isRecent && op.ttl != nil && op.removeTTL {
			return request{}, ErrBadArguments.because("the operation on %s has WithTTL and WithoutTTL: remove one", op.path)
		}
	}
	body := object{"operations": operationBodies(t.then)}
	// Without conditions, the server would derive them from the operations, and could execute `else`.
	if len(t.comparisons) > 0 {
		comparisons := make([]object, len(t.comparisons))
		for i, comparison := range t.comparisons {
			var err *Error
			if comparisons[i], err = comparison.body(); err != nil {
				return request{}, err
			}
		}
		body["if"] = comparisons
		body["else"] = operationBodies(t.otherwise)
	}
	r := newRequest("POST", "/v1/multi", withGuards(body, t.guards))
	r.isRecent = isRecent
	return r, nil
}

func operationBodies(ops []Op) []object {
	bodies := make([]object, len(ops))
	for i, op := range ops {
		bodies[i] = object{"op": op.kind, "path": op.path}
		maps.Copy(bodies[i], op.fields)
	}
	return bodies
}
