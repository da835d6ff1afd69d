package main

import (
	"context"
	"time"

	folkmoot "github.com/folkmoot/folkmoot/client/go"
)

// treeArguments are those of the commands `read`, `put_node` and `txn`.
type treeArguments struct {
	Paths                    []string
	Children, Local, Parents bool
	Prefix, After            string
	Limit                    *int
	WithoutValues            bool          `json:"without_values"`
	TTL                      time.Duration `json:"ttl_ms"`
	When                     []comparison
	Then, Otherwise          []command
}

type comparison struct {
	Path, Data   string
	Relation     folkmoot.Relation
	Exists       *bool
	Version      *uint64
	Mzxid, Czxid *folkmoot.Zxid
}

func (a treeArguments) treeOptions() (options []folkmoot.Option) {
	if a.Children {
		options = append(options, folkmoot.WithChildren())
	}
	if a.Local {
		options = append(options, folkmoot.WithStale())
	}
	if a.Parents {
		options = append(options, folkmoot.WithParents())
	}
	if a.Prefix != "" {
		options = append(options, folkmoot.WithPrefix(a.Prefix))
	}
	if a.After != "" {
		options = append(options, folkmoot.WithStartAfter(a.After))
	}
	if a.Limit != nil {
		options = append(options, folkmoot.WithLimit(*a.Limit))
	}
	if a.WithoutValues {
		options = append(options, folkmoot.WithoutData())
	}
	if a.TTL != 0 {
		options = append(options, folkmoot.WithTTL(a.TTL*time.Millisecond))
	}
	return options
}

func describeNode(node folkmoot.Node) fields {
	return fields{"path": node.Path, "data": string(node.Data), "mzxid": node.Stat.Mzxid, "ttl_ms": node.TTL.Milliseconds()}
}

func read(ctx context.Context, s *folkmoot.Session, c command) (_ fields, err error) {
	var result folkmoot.Nodes
	if c.Paths != nil {
		result, err = s.GetMany(ctx, c.Paths, c.treeOptions()...)
	} else {
		result, err = s.GetTree(ctx, c.Path, c.treeOptions()...)
	}
	nodes := []fields{}
	for _, node := range result.Nodes {
		nodes = append(nodes, describeNode(node))
	}
	return fields{"zxid": result.Zxid, "nodes": nodes, "truncated": result.Truncated}, err
}

func (c comparison) convert() folkmoot.Cmp {
	switch {
	case c.Exists != nil && *c.Exists:
		return folkmoot.CmpExists(c.Path)
	case c.Exists != nil:
		return folkmoot.CmpMissing(c.Path)
	case c.Version != nil:
		return folkmoot.CmpVersion(c.Path, c.Relation, *c.Version)
	case c.Mzxid != nil:
		return folkmoot.CmpMzxid(c.Path, c.Relation, *c.Mzxid)
	case c.Czxid != nil:
		return folkmoot.CmpCzxid(c.Path, c.Relation, *c.Czxid)
	}
	return folkmoot.CmpValue(c.Path, c.Relation, []byte(c.Data))
}

func (c command) operation() folkmoot.Op {
	if c.Op == "get" {
		return folkmoot.OpGet(c.Path)
	}
	return folkmoot.OpPut(c.Path, []byte(c.Data), c.treeOptions()...)
}

func transact(ctx context.Context, s *folkmoot.Session, c command) (fields, error) {
	txn := s.Txn(ctx)
	for _, comparison := range c.When {
		txn = txn.When(comparison.convert())
	}
	for _, step := range c.Then {
		txn = txn.Then(step.operation())
	}
	for _, step := range c.Otherwise {
		txn = txn.Else(step.operation())
	}
	done, err := txn.Commit()
	nodes := []fields{}
	for _, result := range done.Results {
		if result.Node != nil {
			nodes = append(nodes, describeNode(*result.Node))
		}
	}
	return fields{"succeeded": done.Succeeded, "zxid": done.Zxid, "nodes": nodes}, err
}
