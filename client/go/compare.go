package folkmoot

import "maps"

// Relation is the way in which a property of a node must relate to a given value.
type Relation string

// The relations. The node's property stands on the left.
const (
	IsEqual    Relation = "equal"
	IsNotEqual Relation = "not-equal"
	IsLess     Relation = "less"
	IsGreater  Relation = "greater"
)

// Cmp is a condition for [Txn.When]. It sees its node before the transaction's first operation.
type Cmp struct {
	path     string
	relation Relation
	property object
}

// CmpExists holds if a node exists.
func CmpExists(path string) Cmp { return Cmp{path, IsEqual, object{"exists": true}} }

// CmpMissing holds if a node does not exist.
func CmpMissing(path string) Cmp { return Cmp{path, IsEqual, object{"exists": false}} }

// CmpMzxid compares the transaction that has last set a node's value, which is 0 for a missing node. Unlike
// a version, it is never the same for a node that was deleted and created again.
func CmpMzxid(path string, relation Relation, mzxid Zxid) Cmp {
	return Cmp{path, relation, object{"mzxid": mzxid}}
}

// CmpCzxid compares the transaction that has created a node, which is 0 for a missing node.
func CmpCzxid(path string, relation Relation, czxid Zxid) Cmp {
	return Cmp{path, relation, object{"czxid": czxid}}
}

// CmpVersion compares a node's version. If the node is missing, it fails with any relation.
func CmpVersion(path string, relation Relation, version uint64) Cmp {
	return Cmp{path, relation, object{"version": version}}
}

// CmpValue compares a node's value, byte by byte. If the node is missing, it fails with any relation.
func CmpValue(path string, relation Relation, data []byte) Cmp {
	property := object{}
	putValue(property, data)
	return Cmp{path, relation, property}
}

func (c Cmp) body() (object, *Error) {
	if err := checkPath(c.path); err != nil {
		return nil, err
	}
	switch c.relation {
	case IsEqual, IsNotEqual, IsLess, IsGreater:
	default:
		return nil, ErrBadArguments.because("%q is not a relation: use IsEqual, IsNotEqual, IsLess or IsGreater", c.relation)
	}
	body := object{"path": c.path, "is": c.relation}
	maps.Copy(body, c.property)
	return body, nil
}
