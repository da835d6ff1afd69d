package folkmoot

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"
)

// Stat is the metadata of a node.
type Stat struct {
	// Czxid has created the node, Mzxid has last set its value, and Pzxid has last changed its children.
	Czxid, Mzxid, Pzxid Zxid
	// Created and Modified are wall times of the leader, for display.
	Created, Modified time.Time
	// Version counts the changes of the value, and Cversion those of the children.
	Version, Cversion uint64
	// EphemeralOwner is the id of the session with which the node ends, or 0.
	EphemeralOwner uint64 `json:"ephemeral_owner"`
	NumChildren    uint64 `json:"num_children"`
	DataLength     uint32 `json:"data_length"`
}

// UnmarshalJSON reads the form of the HTTP API.
func (s *Stat) UnmarshalJSON(text []byte) error {
	type fields Stat
	stat := struct {
		*fields
		Ctime *int64 `json:"ctime_ms"`
		Mtime *int64 `json:"mtime_ms"`
	}{fields: (*fields)(s)}
	err := json.Unmarshal(text, &stat)
	if stat.Ctime != nil && stat.Mtime != nil {
		s.Created, s.Modified = time.UnixMilli(*stat.Ctime), time.UnixMilli(*stat.Mtime)
	}
	return err
}

// Node is the value and the metadata of a node.
type Node struct {
	Path string
	Data []byte
	Stat Stat
	// Zxid is the last transaction that the read reflects. Pass it to [WithAfter] to watch from there.
	Zxid Zxid
	// TTL is the time to live, which counts from Stat.Modified. It is 0 if the node has none.
	TTL time.Duration
}

// Result is the result of an operation on one node.
type Result struct {
	// Zxid is the transaction of the write.
	Zxid Zxid
	// Path includes the number of a sequential node.
	Path string
	// Version is the node's new version after a set or a put, and otherwise 0.
	Version uint64
	// Node is the node that an [OpGet] has found. It is nil if that is missing, and for other operations.
	Node *Node `json:"-"`
}

// nodeBody is the form of a node in JSON.
type nodeBody struct {
	value
	Path string
	Stat Stat
	TTL  uint64 `json:"ttl_ms"`
}

func (n nodeBody) at(zxid Zxid) Node {
	return Node{Path: n.Path, Data: n.bytes(), Stat: n.Stat, Zxid: zxid, TTL: millis(n.TTL)}
}

func readQuery(function, path string, opts []Option) (url.Values, *Error) {
	o, err := collect(function, opts, "WithStale")
	if err != nil {
		return nil, err
	}
	query := url.Values{}
	if o.stale {
		query.Set("stale", "true")
	}
	return query, checkPath(path)
}

func withQuery(path string, query url.Values) string {
	if len(query) == 0 {
		return path
	}
	return path + "?" + query.Encode()
}

// query lets a stale read overtake all writes, so that it works during an outage.
func (s *Session) query(ctx context.Context, path string, query url.Values, into any) *Error {
	if query.Has("stale") {
		return s.fetch(ctx, withQuery(path, query), nil).decode(into)
	}
	return s.read(ctx, withQuery(path, query), into)
}

// Get reads a node, or fails with [ErrNoNode]. Like all reads, it reflects every acknowledged write of
// any session, and this session's writes with an unknown outcome, unless it has the option [WithStale].
func (s *Session) Get(ctx context.Context, path string, opts ...Option) (Node, error) {
	query, err := readQuery("Get", path, opts)
	if err != nil {
		return Node{}, err
	}
	var node struct {
		nodeBody
		Zxid Zxid
	}
	if err := s.query(ctx, "/v1/nodes"+escapePath(path), query, &node); err != nil {
		return Node{}, err
	}
	return node.at(node.Zxid), nil
}

// Exists returns the metadata of a node, or nil if it does not exist. It has the option [WithStale].
func (s *Session) Exists(ctx context.Context, path string, opts ...Option) (*Stat, error) {
	node, err := s.Get(ctx, path, opts...)
	if failure, ok := err.(*Error); ok && failure.Code == ErrNoNode {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return &node.Stat, nil
}

// Children returns the sorted names of a node's children. It has the option [WithStale]. More than 1,000
// take several reads: for a list as of one transaction, use [Session.GetTree] with [WithChildren].
func (s *Session) Children(ctx context.Context, path string, opts ...Option) ([]string, error) {
	query, err := readQuery("Children", path, opts)
	if err != nil {
		return nil, err
	}
	names := []string{}
	for {
		var page struct {
			Children []string
			Next     *string
		}
		if err := s.query(ctx, "/v1/children"+escapePath(path), query, &page); err != nil {
			return nil, err
		}
		if names = append(names, page.Children...); page.Next == nil {
			return names, nil
		}
		query.Set("after", *page.Next)
	}
}

// Create creates a node, whose parent must exist. It has the options [WithEphemeral], [WithSequential],
// [WithParents], [WithTTL] and [WithGuard].
//
// If the context of a write ends after the write was sent, the error is [ErrOutcomeUnknown]. The session
// then completes the write in the background, before its next write or read.
func (s *Session) Create(ctx context.Context, path string, data []byte, opts ...Option) (Result, error) {
	op := newOp("create", path, data, opts, "WithEphemeral", "WithSequential", "WithParents", "WithTTL", "WithGuard")
	result, err := s.writeNode(ctx, "POST", op)
	if !op.parents || !errors.Is(err, ErrNoParent) {
		return result, err
	}
	parent := path[:strings.LastIndex(path, "/")]
	if _, err := s.Create(ctx, parent, nil, op.inherited(WithParents())...); err != nil && !errors.Is(err, ErrNodeExists) {
		return Result{}, err
	}
	return s.writeNode(ctx, "POST", op)
}

// Set replaces the value of an existing node. It has the options [WithVersion], [WithTTL], [WithoutTTL]
// and [WithGuard].
func (s *Session) Set(ctx context.Context, path string, data []byte, opts ...Option) (Result, error) {
	return s.writeNode(ctx, "PUT", newOp("set", path, data, opts, "WithVersion", "WithTTL", "WithoutTTL", "WithGuard"))
}

// inherited returns the options for a further write on behalf of this one.
func (op Op) inherited(opts ...Option) []Option {
	for _, guard := range op.guards {
		opts = append(opts, WithGuard(guard))
	}
	return opts
}

func (s *Session) writeNode(ctx context.Context, method string, op Op) (Result, error) {
	if op.err != nil {
		return Result{}, op.err
	}
	r := request{method: method, path: "/v1/nodes" + escapePath(op.path)}
	if method == "DELETE" {
		query := url.Values{}
		if version, ok := op.fields["version"]; ok {
			query.Set("version", fmt.Sprint(version))
		}
		for _, guard := range op.guards {
			query.Add("guard", fmt.Sprintf("%s=%d", guard.Path, guard.Token))
		}
		r.path = withQuery(r.path, query)
	} else {
		r = newRequest(method, r.path, withGuards(op.fields, op.guards))
	}
	var result Result
	err := s.write(ctx, r, nil).decode(&result)
	return result, err.plain()
}

func withGuards(body object, guards []Guard) object {
	if len(guards) > 0 {
		body["guards"] = guards
	}
	return body
}
