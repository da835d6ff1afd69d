package folkmoot_test

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	. "github.com/folkmoot/folkmoot/client/go"
)

// plant creates a node, and those with these names below it. Each has its name as its value.
func plant(s *Session, top string, names ...string) {
	ops := []Op{OpCreate(top, nil)}
	for _, name := range names {
		ops = append(ops, OpCreate(top+"/"+name, []byte(name)))
	}
	Must(s.Txn(ctx).Then(ops...).Commit())
}

// withoutTrees returns a session whose server lacks the routes for reading several nodes.
func withoutTrees(t *testing.T) *Session {
	config := server(t).Config()
	config.WrapTransport = func(base http.RoundTripper) http.RoundTripper {
		return renaming{base}
	}
	return open(t, config)
}

type renaming struct{ base http.RoundTripper }

func (r renaming) RoundTrip(request *http.Request) (*http.Response, error) {
	if path := request.URL.Path; strings.HasPrefix(path, "/v1/tree/") || path == "/v1/read" {
		request = request.Clone(request.Context())
		request.URL.Path = "/v1/missing"
	}
	return r.base.RoundTrip(request)
}

func TestNodesAreFoundByTheirPaths(t *testing.T) {
	s := server(t).Session(t)
	plant(s, "/many", "a", "a/b", "a-b")
	written := Must(s.Put(ctx, "/many/a/b", []byte{0xff}, WithTTL(time.Hour)))
	read := Must(s.GetMany(ctx, []string{"/many/a-b", "/many/none", "/many/a/b", "/many/a"}))
	node := read.Node("/many/a/b")
	Equal(t, []any{node.Data, node.Stat.Mzxid, node.TTL, node.Zxid}, []any{[]byte{0xff}, written.Zxid, time.Hour, read.Zxid})
	Equal(t, []any{len(read.Nodes), string(read.Node("/many/a-b").Data), read.Node("/many/none")}, []any{3, "a-b", nil})
	Equal(t, len(Must(s.GetMany(ctx, nil, WithStale())).Nodes), 0)
}

func TestASnapshotReplacesTheReadOfASubtree(t *testing.T) {
	s, earlier := server(t).Session(t), withoutTrees(t)
	plant(s, "/snapshot", "a", "a/b", "a-b", "b", "b/a")
	describe := func(read Nodes) (lines []string) {
		for _, node := range read.Nodes {
			lines = append(lines, fmt.Sprint(node.Path, node.Data, node.Stat))
		}
		return append(lines, fmt.Sprint(read.Truncated))
	}
	for _, opts := range [][]Option{
		{}, {WithChildren()}, {WithPrefix("a")}, {WithPrefix("a"), WithChildren()}, {WithoutData(), WithStale()},
		{WithLimit(0)}, {WithLimit(6)}, {WithStartAfter("/snapshot/a/b"), WithLimit(2)},
	} {
		for _, top := range []string{"/snapshot", "/snapshot/none"} {
			Equal(t, describe(Must(earlier.GetTree(ctx, top, opts...))), describe(Must(s.GetTree(ctx, top, opts...))))
		}
	}
	Equal(t, len(Must(earlier.GetTree(ctx, "/", WithPrefix("snapshot"))).Nodes), 6)
	Is(t, errorOf(earlier.GetMany(ctx, []string{"/a", "/b"})), ErrUpgradeNeeded)
	Must(earlier.Delete(ctx, "/snapshot", WithRecursive()))
	Equal(t, Must(s.Exists(ctx, "/snapshot")), nil)
}

func TestATransactionHasTheResultsOfOneBranch(t *testing.T) {
	s := server(t).Session(t)
	plant(s, "/branch")
	txn := s.Txn(ctx).When(CmpValue("/branch", IsEqual, nil)).Then(
		OpPut("/branch", []byte("new")), OpPut("/branch/a/b", nil, WithParents()), OpGet("/branch/a/b"),
		OpDelete("/branch/a/b"), OpGet("/branch/a/b"),
	).Else(OpGet("/branch"))
	first := Must(txn.Commit())
	Equal(t, []any{first.Succeeded, first.Results[0].Version, first.Results[2].Node.Stat.Czxid}, []any{true, 1, first.Zxid})
	Equal(t, []any{first.Node("/branch/a/b"), first.Node("/branch")}, []any{nil, nil})
	second := Must(txn.Commit())
	Equal(t, []any{second.Succeeded, len(second.Results), string(second.Node("/branch").Data)}, []any{false, 1, "new"})

	var failure *Error
	Equal(t, errors.As(errorOf(txn.Else(OpDelete("/branch")).Commit()), &failure), true)
	Equal(t, []any{failure.Cause, failure.Branch, failure.Index}, []any{ErrNotEmpty, "else", 1})
	Is(t, errorOf(txn.If(Guard{"/branch", 1}).Commit()), ErrGuardFailed)
	Is(t, errorOf(s.Txn(ctx).Then(OpCreate("/branch", nil)).Else(OpGet("/branch")).Commit()), ErrNodeExists)
	Equal(t, Must(s.Txn(ctx).Then(OpCheck("/branch")).Commit()).Succeeded, true)
}

func TestMistakesInReadsAndConditionsHaveErrors(t *testing.T) {
	s := server(t).Session(t)
	for _, path := range []string{"a", "/a/", "/a/../b", "/\xff"} {
		Is(t, errorOf(s.GetTree(ctx, path)), ErrBadPath)
		Is(t, errorOf(s.GetTree(ctx, "/", WithStartAfter(path))), ErrBadPath)
		Is(t, errorOf(s.GetMany(ctx, []string{"/", path})), ErrBadPath)
		Is(t, errorOf(s.Put(ctx, path, nil)), ErrBadPath)
		Is(t, errorOf(s.Txn(ctx).When(CmpExists(path)).Commit()), ErrBadPath)
	}
	Is(t, errorOf(s.GetTree(ctx, "/", WithLimit(-1))), ErrBadArguments)
	Is(t, errorOf(s.GetTree(ctx, "/", WithAfter(1))), ErrBadArguments)
	Is(t, errorOf(s.GetMany(ctx, slices.Repeat([]string{"/a"}, 16385))), ErrTooLarge)
	Is(t, errorOf(s.Txn(ctx).When(CmpVersion("/", "<", 1)).Commit()), ErrBadArguments)
	Is(t, errorOf(s.Txn(ctx).Then(OpPut("/a", nil, WithTTL(time.Hour), WithoutTTL())).Commit()), ErrBadArguments)
	Is(t, errorOf(s.Txn(ctx).Then(OpPut("/a", nil, WithTTL(0))).Commit()), ErrBadArguments)
	Is(t, errorOf(s.Put(ctx, "/a", nil, WithTTL(0))), ErrBadArguments)
}

func TestARecursiveDeletionTakesFewTransactions(t *testing.T) {
	s := server(t).Session(t)
	names := []string{"a", "a-b"}
	for number := range 1200 {
		names = append(names, fmt.Sprintf("a/%04d", number))
	}
	plant(s, "/batches", names...)
	watch := Must(s.Watch(ctx, "/batches", WithRecursive()))
	defer watch.Close()
	Must(s.Delete(ctx, "/batches", WithRecursive()))
	for _, expected := range []string{"1000 /batches/a/0999", "202 /batches/a-b", "1 /batches"} {
		changes := Receive(t, watch.Events()).Changes
		Equal(t, fmt.Sprint(len(changes), " ", changes[len(changes)-1].Path), expected)
	}
}

func TestARecursiveDeletionCopesWithOtherClients(t *testing.T) {
	other := server(t).Session(t)
	plant(other, "/changing", "a", "b")
	change := sync.OnceFunc(func() {
		Must(other.Txn(ctx).Then(OpDelete("/changing/a"), OpCreate("/changing/b/new", nil)).Commit())
	})
	endpoint := proxy(t, func(response *http.Response) bool {
		if response.Request.URL.Path == "/v1/tree/changing" {
			change()
		}
		return false
	})
	Must(open(t, Config{Endpoints: []string{endpoint.URL}}).Delete(ctx, "/changing", WithRecursive()))
	Equal(t, Must(other.Exists(ctx, "/changing")), nil)
}
