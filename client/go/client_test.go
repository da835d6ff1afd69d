package folkmoot_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	. "github.com/folkmoot/folkmoot/client/go"
	"github.com/folkmoot/folkmoot/client/go/folkmoottest"
)

var (
	ctx = context.Background()
	// The tests share a server, and each uses names of its own.
	shared  *folkmoottest.Server
	start   = sync.OnceValue(func() (err error) { shared, err = folkmoottest.New(); return err })
	mounted = map[string]bool{}
)

const syncPath = "/v1/session/sync"

func TestMain(m *testing.M) {
	code := m.Run()
	if shared != nil {
		shared.Close()
	}
	os.Exit(code)
}

// server returns the shared server, with these standard recipes at their paths.
func server(t *testing.T, plugins ...string) *folkmoottest.Server {
	t.Helper()
	Is(t, start(), nil)
	paths := map[string]string{
		"lock": Locks, "semaphore": Semaphores, "election": Elections, "queue": Queues,
		"barrier": Barriers, "latch": Latches, "rate-limit": RateLimits, "counter": "/counter",
	}
	for _, plugin := range plugins {
		if !mounted[plugin] {
			shared.Run(t, "mount", "add", paths[plugin], plugin)
			mounted[plugin] = true
		}
	}
	return shared
}

func open(t *testing.T, config Config) *Session {
	s := Must(Must(New(config)).NewSession(ctx))
	t.Cleanup(func() { s.CloseNow() })
	return s
}

func errorOf[T any](_ T, err error) error { return err }

// proxy returns another endpoint of the server. It breaks the connection after each response for which
// drops returns true.
func proxy(t *testing.T, drops func(*http.Response) bool) *httptest.Server {
	forward := httputil.NewSingleHostReverseProxy(Must(url.Parse(server(t).URL)))
	transport := &http.Transport{}
	forward.Transport, forward.ErrorLog = transport, log.New(io.Discard, "", 0)
	forward.ModifyResponse = func(response *http.Response) error {
		if drops(response) {
			return errors.New("dropped")
		}
		return nil
	}
	forward.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	listener := httptest.NewServer(forward)
	t.Cleanup(func() { listener.Close(); transport.CloseIdleConnections() })
	return listener
}

func TestNodes(t *testing.T) {
	s := server(t).Session(t)
	const path = "/nodes ü?#%41+=&"
	created := Must(s.Create(ctx, path, []byte("<blue>")))
	node := Must(s.Get(ctx, path, WithStale()))
	Equal(t, []any{string(node.Data), node.Stat.Czxid, node.Stat.DataLength}, []any{"<blue>", created.Zxid, 6})
	Equal(t, time.Since(node.Stat.Created).Abs() < time.Hour, true)
	for _, data := range [][]byte{{0xff, 0, 1}, {}, make([]byte, 1<<20)} {
		Must(s.Set(ctx, path, data))
		Equal(t, string(Must(s.Get(ctx, path)).Data) == string(data), true)
	}
	var failure *Error
	Equal(t, errors.As(errorOf(s.Delete(ctx, path, WithVersion(0))), &failure), true)
	Equal(t, []any{failure.Code, failure.Version}, []any{ErrBadVersion, 3})
	Is(t, errorOf(s.Delete(ctx, path, WithGuard(Guard{path, 1}))), ErrGuardFailed)
	Must(s.Delete(ctx, path, WithVersion(3), WithGuard(Guard{path, created.Zxid})))
	Is(t, errorOf(s.Get(ctx, path)), ErrNoNode)

	other := server(t).Session(t)
	own := Must(other.Create(ctx, "/own-", nil, WithEphemeral(), WithSequential()))
	Equal(t, Must(s.Exists(ctx, own.Path)).EphemeralOwner, other.ID())
	Is(t, other.Close(), nil)
	Equal(t, Must(s.Exists(ctx, own.Path)), nil)
}

func TestParentsAndRecursiveDeletes(t *testing.T) {
	s := server(t).Session(t)
	Is(t, errorOf(s.Create(ctx, "/tree/a/b", nil)), ErrNoParent)
	Must(s.Create(ctx, "/tree/a/b", []byte("leaf"), WithParents(), WithEphemeral()))
	parent := Must(s.Get(ctx, "/tree/a"))
	Equal(t, []any{len(parent.Data), parent.Stat.EphemeralOwner}, []any{0, 0})
	Must(s.Create(ctx, "/tree/z/n", nil, WithParents(), WithSequential()))
	Is(t, errorOf(s.Delete(ctx, "/tree")), ErrNotEmpty)
	Is(t, errorOf(s.Delete(ctx, "/", WithRecursive())), ErrBadArguments)
	Is(t, errorOf(s.Delete(ctx, "/tree", WithRecursive(), WithVersion(0))), ErrBadArguments)

	// Each step has the guard, which ends in the middle here.
	Is(t, errorOf(s.Delete(ctx, "/tree", WithRecursive(), WithGuard(Guard{"/tree/a", parent.Stat.Czxid}))), ErrGuardFailed)
	Equal(t, Must(s.Children(ctx, "/tree")), []string{"z"})
	Must(s.Delete(ctx, "/tree", WithRecursive()))
	Equal(t, Must(s.Exists(ctx, "/tree")), nil)
}

func TestPutCreatesOrSets(t *testing.T) {
	s := server(t).Session(t)
	Is(t, errorOf(s.Put(ctx, "/put/a", nil)), ErrNoParent)
	Is(t, errorOf(s.Put(ctx, "/put", nil, WithVersion(0))), ErrBadArguments)
	Is(t, errorOf(s.Put(ctx, "/put", nil, WithGuard(Guard{"/put", 1}))), ErrGuardFailed)
	for version, data := range []string{"blue", "red"} {
		Equal(t, Must(s.Put(ctx, "/put/a", []byte(data), WithParents(), WithoutTTL())).Version, version)
		Equal(t, string(Must(s.Get(ctx, "/put/a")).Data), data)
	}
}

func TestTimesToLive(t *testing.T) {
	s := server(t).Session(t)
	Is(t, errorOf(s.Create(ctx, "/ttl", nil, WithTTL(0))), ErrBadArguments)
	short := WithTTL(time.Millisecond)
	Must(s.Txn(ctx).Then(OpCreate("/ttl-kept", nil, short), OpSet("/ttl-kept", nil, WithoutTTL())).Commit())
	Must(s.Create(ctx, "/ttl", nil, WithTTL(time.Hour)))
	Equal(t, Must(s.Get(ctx, "/ttl")).TTL, time.Hour)
	Must(s.Set(ctx, "/ttl", nil, short))
	for end := time.Now().Add(time.Minute); Must(s.Exists(ctx, "/ttl")) != nil; {
		if time.Now().After(end) {
			t.Fatal("the node has not expired")
		}
	}
	Must(s.Get(ctx, "/ttl-kept"))
}

func TestTransactionsAndLongLists(t *testing.T) {
	s := server(t).Session(t)
	txn := s.Txn(ctx).Then(OpCreate("/list", nil))
	for range 1001 {
		txn = txn.Then(OpCreate("/list/n", nil, WithSequential()))
	}
	var failure *Error
	err := errorOf(txn.Then(OpCheck("/list", WithVersion(5))).Commit())
	Is(t, err, ErrMultiRefused, ErrBadVersion)
	errors.As(err, &failure)
	Equal(t, failure.Index, 1002)
	Is(t, errorOf(txn.If(Guard{"/list", 1}).Commit()), ErrGuardFailed)
	results := Must(txn.Then(OpSet("/list", nil)).Commit()).Results
	Equal(t, results[1002].Version, 1)
	names := Must(s.Children(ctx, "/list"))
	Equal(t, []any{len(names), "/list/" + names[1000]}, []any{1001, results[1001].Path})
}

func TestBadInputHasAnErrorAndNoEffect(t *testing.T) {
	s := server(t).Session(t)
	for _, path := range []string{"", "a", "//a", "/a/", "/a/../b", "/a/..", "/\xff", "/a\x00"} {
		Is(t, errorOf(s.Create(ctx, path, nil)), ErrBadPath)
		Is(t, errorOf(s.Get(ctx, path)), ErrBadPath)
		Is(t, errorOf(s.Watch(ctx, path)), ErrBadPath)
		Is(t, errorOf(s.Txn(ctx).Then(OpCreate(path, nil)).Commit()), ErrBadPath)
	}
	Is(t, errorOf(s.Create(ctx, "/a", nil, WithVersion(1))), ErrBadArguments)
	Is(t, errorOf(s.Txn(ctx).Then(OpDelete("/a", WithGuard(Guard{}))).Commit()), ErrBadArguments)
	Is(t, errorOf(s.Watch(ctx, "/a", WithSnapshot(), WithAfter(1))), ErrBadArguments)
	for _, size := range []int{1<<20 + 1, 8 << 20} {
		Is(t, errorOf(s.Create(ctx, "/a", []byte(strings.Repeat("x", size)))), ErrTooLarge)
	}
	Is(t, s.Call(ctx, "/nowhere", "add", nil, nil), ErrUnknownMount)
	Is(t, s.Call(ctx, "/nowhere", "add", func() {}, nil), ErrBadArguments)
	Is(t, errorOf(NewGroup(s, "a/b").Join(ctx, "w", MemberSpec{})), ErrBadMember)
	Equal(t, Must(s.Exists(ctx, "/a")), nil)
	Must(s.Create(ctx, "/after-bad-input", nil))

	for _, config := range []Config{
		{}, {Endpoints: []string{"ftp://a"}}, {Endpoints: []string{""}}, {Endpoints: []string{"a:b:c d"}},
		{Endpoints: []string{"a:1"}, SessionTimeout: 10}, {Endpoints: []string{"a:1"}, Token: "a\n"},
	} {
		Is(t, errorOf(New(config)), ErrConfiguration)
	}
	Is(t, errorOf(ClusterTLS("go.mod", "", "")), ErrConfiguration)
	Is(t, errorOf(ClusterTLS("", "go.mod", "")), ErrConfiguration)
	endpoints := server(t).Config().Endpoints
	for code, config := range map[Code]Config{
		"bad-timeout":        {Endpoints: endpoints, SessionTimeout: time.Hour},
		ErrUnauthenticated:   {Endpoints: endpoints, Token: "wrong"},
		ErrNoServerReachable: {Endpoints: []string{strings.TrimPrefix(endpoints[0], "http://")}},
	} {
		Is(t, errorOf(Must(New(config)).NewSession(ctx)), code)
	}
}

func TestTLSChecksTheServerAndShowsTheCredentials(t *testing.T) {
	seen := make(chan string, 1)
	listener := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seen <- fmt.Sprint(len(r.TLS.PeerCertificates), " ", r.Header.Get("Authorization"))
		http.Error(w, `{"error":{"code":"access-denied"}}`, 403)
	}))
	listener.TLS, listener.Config.ErrorLog = &tls.Config{ClientAuth: tls.RequestClientCert}, log.New(io.Discard, "", 0)
	listener.StartTLS()
	defer listener.Close()
	config := Config{Endpoints: []string{listener.URL}, Token: "secret", TLS: &tls.Config{RootCAs: x509.NewCertPool()}}
	err := errorOf(Must(New(config)).NewSession(ctx))
	Equal(t, []bool{errors.As(err, new(*tls.CertificateVerificationError)), len(seen) == 0}, []bool{true, true})

	config.TLS.RootCAs.AddCert(listener.Certificate())
	config.TLS.Certificates = listener.TLS.Certificates
	Is(t, errorOf(Must(New(config)).NewSession(ctx)), ErrAccessDenied)
	Equal(t, Receive(t, seen), "1 Bearer secret")
}

func TestWritesOfManyGoroutinesCountOnceThroughLostRepliesAndCancellations(t *testing.T) {
	server(t, "counter")
	var responses atomic.Int64
	drops := func(r *http.Response) bool {
		hasReplies := r.Header.Get("Folkmoot-Next-Request") != "" || r.Request.URL.Path == syncPath
		return hasReplies && responses.Add(1)%7 == 0
	}
	s := open(t, Config{Endpoints: []string{proxy(t, drops).URL, proxy(t, drops).URL}, SessionTimeout: Patience})
	counter := NewCounter(s, "/counter")
	Must(counter.Reset(ctx))
	var totals sync.Map
	var certain, uncertain atomic.Int64
	var all sync.WaitGroup
	for worker := range 8 {
		all.Go(func() {
			for i := range 12 {
				limit := Patience
				if worker%2 == 1 {
					limit = time.Duration(i*i) * time.Millisecond
				}
				limited, cancel := context.WithTimeout(ctx, limit)
				total, err := counter.Add(limited, 1)
				cancel()
				if _, isRepeated := totals.LoadOrStore(total, true); err == nil && !isRepeated {
					certain.Add(1)
				} else if errors.Is(err, ErrOutcomeUnknown) {
					uncertain.Add(1)
				} else if !errors.Is(err, ErrNoAnswer) {
					t.Error(total, err)
				}
			}
		})
	}
	all.Wait()
	if total := Must(counter.Get(ctx)); certain.Load() < 48 || total < certain.Load() || total > certain.Load()+uncertain.Load() {
		t.Fatalf("the total is %d after %d certain and %d uncertain additions", total, certain.Load(), uncertain.Load())
	}
}

func TestAWatchMissesNothingWhenItsConnectionsBreak(t *testing.T) {
	between := proxy(t, func(*http.Response) bool { return false })
	s, writer := open(t, Config{Endpoints: []string{between.URL}}), server(t).Session(t)
	created := Must(writer.Create(ctx, "/watched", []byte("a")))
	watch := Must(s.Watch(ctx, "/watched", WithRecursive(), WithData(), WithSnapshot()))
	first := Receive(t, watch.Events())
	Equal(t, []any{first.IsSnapshot, first.Changes[0].Kind, first.Changes[0].Stat.Czxid}, []any{true, Existing, created.Zxid})
	var written []Zxid
	for i := range 6 {
		if i%2 == 0 {
			between.CloseClientConnections()
		}
		written = append(written, Must(writer.Txn(ctx).Then(OpCreate("/watched/x", nil), OpDelete("/watched/x"), OpSet("/watched", []byte{byte(i)})).Commit()).Zxid)
		event := Receive(t, watch.Events())
		Equal(t, []any{event.Zxid, event.Changes[len(event.Changes)-1].Data}, []any{written[i], []byte{byte(i)}})
	}
	watch.Close()
	Is(t, watch.Err(), nil)

	limited, cancel := context.WithCancel(ctx)
	watch = Must(s.Watch(limited, "/watched", WithAfter(written[3])))
	Equal(t, Receive(t, watch.Events()).Zxid, written[4])
	cancel()
	for range watch.Events() {
	}
	Is(t, watch.Err(), context.Canceled)
	Is(t, errorOf(s.Watch(ctx, "/watched", WithAfter(1<<60))), ErrCompacted)
}

func TestASessionReturnsToItsHomeWithItsLockAndItsWatch(t *testing.T) {
	server(t, "lock")
	var down, beats, watches atomic.Int64
	endpoint := func(number int64) *httptest.Server {
		return proxy(t, func(r *http.Response) bool {
			isDown := down.Load() == number
			if path := r.Request.URL.Path; !isDown && path == syncPath {
				beats.Store(number)
				watches.Store(number)
			} else if !isDown && path == "/v1/session/heartbeat" {
				beats.Store(number)
			} else if !isDown && path == "/v1/watch/returned" {
				watches.Store(number)
			}
			return isDown
		})
	}
	one, two := endpoint(1), endpoint(2)
	client := Must(New(Config{Endpoints: []string{one.URL, two.URL}}))
	defer client.Close()
	ShortenLongPauses(client)
	s := Must(client.NewSession(ctx))
	grant := Must(NewLock(s, Locks, "returned").Acquire(ctx))
	defer grant.Release(ctx)
	watch := Must(s.Watch(ctx, "/returned"))
	home := Home(s) + 1
	down.Store(home)
	one.CloseClientConnections()
	two.CloseClientConnections()
	Eventually(t, "the failover", func() bool { return beats.Load() == 3-home && watches.Load() == 3-home })
	down.Store(0)
	Eventually(t, "the return", func() bool { return beats.Load() == home && watches.Load() == home })
	created := Must(s.Create(grant, "/returned", nil, WithGuard(grant.Guard())))
	Equal(t, Receive(t, watch.Events()).Zxid, created.Zxid)
}

func TestNoGoroutineOutlivesClose(t *testing.T) {
	other := server(t, "lock").Session(t)
	stacks := func() string {
		buffer := make([]byte, 1<<20)
		return string(buffer[:runtime.Stack(buffer, true)])
	}
	client := Must(New(server(t).Config()))
	s := Must(client.NewSession(ctx))
	Must(NewLock(other, Locks, "closing").Acquire(ctx))
	waiting := Async(func() (*Grant, error) { return NewLock(s, Locks, "closing").Acquire(ctx) })
	grant := Must(NewLock(s, Locks, "closed").Acquire(ctx))
	watch := Must(s.Watch(ctx, "/", WithSnapshot()))
	group := NewGroup(s, "closing")
	router, discovery := Must(group.Router(ctx)), Must(group.Discover(ctx))
	owner := Must(Must(group.Join(ctx, "w", MemberSpec{})).Own(ctx, Handler{}))

	Is(t, client.Close(), nil)
	for _, err := range []error{errorOf(waiting(t)), context.Cause(grant), watch.Err(), router.Err(), discovery.Err(), owner.Err()} {
		Is(t, err, ErrSessionEnded)
	}
	Is(t, errorOf(client.NewSession(ctx)), ErrSessionEnded)
	Must(NewLock(other, Locks, "closed").TryAcquire(ctx))
	Is(t, other.Close(), nil)
	// A goroutine needs a moment from its last statement to its end.
	Eventually(t, "the end of all goroutines", func() bool {
		return !strings.Contains(stacks(), "client/go.(*") && !strings.Contains(stacks(), "net/http.")
	})
}
