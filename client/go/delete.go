package folkmoot

import (
	"context"
	"errors"
	"slices"
	"strings"
)

const (
	// deletionsMax limits the deletions in a transaction. The leader executes them within a few milliseconds.
	deletionsMax = 1000
	// deletedPathBytes is the size of paths at which a transaction is full. It then fits the lowest txn_bytes_max.
	deletedPathBytes = 256 << 10
)

// Delete deletes a node without children. It has the options [WithVersion] and [WithGuard]. With
// [WithRecursive], it first deletes the nodes below, in transactions of up to 1,000. So an error can leave
// some of them.
func (s *Session) Delete(ctx context.Context, path string, opts ...Option) (Result, error) {
	op := newOp("delete", path, nil, opts, "WithVersion", "WithRecursive", "WithGuard")
	isRecursive := op.scope != ""
	if isRecursive && (op.version != nil || path == "/") {
		return Result{}, ErrBadArguments.because("WithRecursive works neither with WithVersion nor at the root")
	}
	result, err := s.writeNode(ctx, "DELETE", op)
	if !isRecursive || !errors.Is(err, ErrNotEmpty) {
		return result, err
	}
	paths, err := s.pathsBelow(ctx, path)
	if err != nil {
		return Result{}, err
	}
	for len(paths) > 0 {
		count := nextDeletions(paths, op.guards)
		if err := s.deleteTogether(ctx, paths[:count], op); err != nil {
			return Result{}, err
		}
		paths = paths[count:]
	}
	return s.writeNode(ctx, "DELETE", op)
}

// pathsBelow returns the paths below a node, each after its children. A server of an earlier release lists
// only the first level, because a snapshot would need a further session.
func (s *Session) pathsBelow(ctx context.Context, top string) (paths []string, _ error) {
	tree, failure := s.readTree(ctx, top, options{omitsData: true})
	if failure != nil && failure.Code == ErrNoRoute {
		names, err := s.Children(ctx, top)
		for _, name := range names {
			paths = append(paths, top+"/"+name)
		}
		return paths, err
	}
	var ancestors []string
	for _, node := range tree.Nodes {
		for last := len(ancestors) - 1; last >= 0 && !strings.HasPrefix(node.Path, ancestors[last]+"/"); last-- {
			paths = append(paths, ancestors[last])
			ancestors = ancestors[:last]
		}
		if node.Path != top {
			ancestors = append(ancestors, node.Path)
		}
	}
	slices.Reverse(ancestors)
	return append(paths, ancestors...), failure.plain()
}

// nextDeletions returns the number of paths for the next transaction. That ends with the node of a guard,
// because no later deletion may take effect.
func nextDeletions(paths []string, guards []Guard) int {
	bytes := 0
	for i, path := range paths {
		bytes += len(path)
		isFull := i+1 == deletionsMax || bytes >= deletedPathBytes
		if isFull || slices.ContainsFunc(guards, func(guard Guard) bool { return guard.Path == path }) {
			return i + 1
		}
	}
	return len(paths)
}

// deleteTogether deletes nodes on behalf of a recursive deletion. If their transaction is refused, it deletes
// them singly. That copes with the changes of other clients, and returns the error of the refused node.
func (s *Session) deleteTogether(ctx context.Context, paths []string, of Op) error {
	ops := make([]Op, len(paths))
	for i, path := range paths {
		ops[i] = OpDelete(path)
	}
	_, err := s.Txn(ctx).If(of.guards...).Then(ops...).Commit()
	if err == nil || errors.Is(err, ErrOutcomeUnknown) || errors.Is(err, ErrNoAnswer) {
		return err
	}
	for _, path := range paths {
		if _, err := s.Delete(ctx, path, of.inherited(WithRecursive())...); err != nil && !errors.Is(err, ErrNoNode) {
			return err
		}
	}
	return nil
}
