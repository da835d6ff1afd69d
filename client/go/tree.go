package folkmoot

import (
	"context"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// Nodes is the result of a read of several nodes.
type Nodes struct {
	// Nodes has the selected nodes that exist. Each one comes before its children, and siblings are ordered by
	// name. This is not the order of the paths as strings: /a/b comes before /a-b.
	Nodes []Node
	// Zxid is the last transaction that all nodes reflect. Pass it to [WithAfter] to watch from there.
	Zxid Zxid
	// Truncated is true if [WithLimit] has left out further nodes.
	Truncated bool
}

// Node returns the node at a path, or nil if the result lacks it.
func (n Nodes) Node(path string) *Node {
	place, isFound := slices.BinarySearchFunc(n.Nodes, path, func(node Node, path string) int {
		return comparePaths(node.Path, path)
	})
	if !isFound {
		return nil
	}
	return &n.Nodes[place]
}

func comparePaths(left, right string) int {
	return slices.Compare(strings.Split(left, "/"), strings.Split(right, "/"))
}

// GetMany reads up to 16,384 nodes as of one transaction. Missing ones are left out, and the result has the
// order of the tree, so find a node with [Nodes.Node]. It has the option [WithStale].
//
// With servers of release 0.1.2 or earlier, it fails with [ErrUpgradeNeeded].
func (s *Session) GetMany(ctx context.Context, paths []string, opts ...Option) (Nodes, error) {
	o, err := collect("GetMany", opts, "WithStale")
	if err != nil {
		return Nodes{}, err
	}
	for _, path := range paths {
		if err := checkPath(path); err != nil {
			return Nodes{}, err
		}
	}
	if paths == nil {
		paths = []string{}
	}
	nodes, err := s.readNodes(ctx, newRequest("POST", "/v1/read", object{"paths": paths, "stale": o.stale}), o.stale)
	if err != nil && err.Code == ErrNoRoute {
		err = ErrUpgradeNeeded.because("this server's release cannot read several paths as of one zxid: upgrade it, or use GetTree")
	}
	return nodes, err.plain()
}

// GetTree reads a node and everything below it, as of one transaction. If the node is missing, the result is
// empty. It has the options [WithChildren], [WithPrefix], [WithStartAfter], [WithLimit], [WithoutData] and
// [WithStale].
//
// The request timeout does not end a large read while its response arrives. If the connection is lost, the
// read begins again.
//
// A server of release 0.1.2 or earlier sends the whole subtree as the snapshot of a watch, within the request
// timeout. That has no times to live, so each node's TTL is 0.
func (s *Session) GetTree(ctx context.Context, path string, opts ...Option) (Nodes, error) {
	o, err := collect("GetTree", opts, "WithChildren", "WithPrefix", "WithStartAfter", "WithLimit", "WithoutData", "WithStale")
	if err != nil {
		return Nodes{}, err
	}
	nodes, err := s.readTree(ctx, path, o)
	if err != nil && err.Code == ErrNoRoute {
		return s.readSnapshot(ctx, path, o)
	}
	return nodes, err.plain()
}

func (s *Session) readTree(ctx context.Context, path string, o options) (Nodes, *Error) {
	if err := checkPath(path); err != nil {
		return Nodes{}, err
	}
	query := url.Values{}
	if o.scope == "children" {
		query.Set("recursive", "false")
	}
	if o.prefix != "" {
		query.Set("prefix", o.prefix)
	}
	if o.startAfter != "" {
		if err := checkPath(o.startAfter); err != nil {
			return Nodes{}, err
		}
		query.Set("after", o.startAfter)
	}
	if o.limit != nil {
		if *o.limit < 0 {
			return Nodes{}, ErrBadArguments.because("the limit %d is negative: omit WithLimit to read all nodes", *o.limit)
		}
		query.Set("limit", strconv.Itoa(*o.limit))
	}
	if o.omitsData {
		query.Set("data", "false")
	}
	if o.stale {
		query.Set("stale", "true")
	}
	return s.readNodes(ctx, request{method: "GET", path: withQuery("/v1/tree"+escapePath(path), query)}, o.stale)
}

func (s *Session) readNodes(ctx context.Context, r request, isStale bool) (Nodes, *Error) {
	var body struct {
		Zxid      Zxid
		Nodes     []nodeBody
		Truncated bool
	}
	if err := s.readLarge(ctx, r, isStale, &body); err != nil {
		return Nodes{}, err
	}
	read := Nodes{Nodes: make([]Node, len(body.Nodes)), Zxid: body.Zxid, Truncated: body.Truncated}
	for i, node := range body.Nodes {
		read.Nodes[i] = node.at(body.Zxid)
	}
	return read, nil
}

// readSnapshot reads a subtree from a server that lacks the route. The watch opens a session, which is a
// write, so its snapshot reflects all acknowledged writes.
func (s *Session) readSnapshot(ctx context.Context, top string, o options) (Nodes, error) {
	opts := []Option{WithSnapshot(), WithRecursive()}
	if o.scope == "children" {
		opts = []Option{WithSnapshot(), WithChildren()}
	}
	if !o.omitsData {
		opts = append(opts, WithData())
	}
	watch, err := s.Watch(ctx, top, opts...)
	if err != nil {
		return Nodes{}, err
	}
	snapshot, isOpen := <-watch.Events()
	if watch.Close(); !isOpen {
		return Nodes{}, watch.Err()
	}
	read := Nodes{Zxid: snapshot.Zxid}
	for _, node := range snapshot.Changes {
		name, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(node.Path, top), "/"), "/")
		if !strings.HasPrefix(name, o.prefix) || comparePaths(node.Path, o.startAfter) <= 0 {
			continue
		}
		if o.limit != nil && len(read.Nodes) == *o.limit {
			read.Truncated = true
			break
		}
		if node.Stat == nil {
			return Nodes{}, ErrBadReply.because("the snapshot of %s lacks the stat of %s", top, node.Path)
		}
		read.Nodes = append(read.Nodes, Node{Path: node.Path, Data: node.Data, Stat: *node.Stat, Zxid: snapshot.Zxid})
	}
	return read, nil
}
