package folkmoot_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	. "github.com/folkmoot/folkmoot/client/go"
	"github.com/folkmoot/folkmoot/client/go/folkmoottest"
)

// tap is a transport that counts the bytes of all bodies, and can act as a proxy in front of the server.
type tap struct {
	base            http.RoundTripper
	bytes, requests atomic.Int64
	// streams counts the requests for server-sent events.
	streams atomic.Int64
	// intercept can be nil. It gets each request of the loop, and the function that sends it.
	intercept func(r *http.Request, body []byte, send func() (*http.Response, error)) (*http.Response, error)
}

func (p *tap) in(config Config) Config {
	config.WrapTransport = func(base http.RoundTripper) http.RoundTripper { p.base = base; return p }
	return config
}

func (p *tap) RoundTrip(r *http.Request) (response *http.Response, err error) {
	var body []byte
	if r.Body != nil {
		body = Must(io.ReadAll(r.Body))
	}
	send := func() (*http.Response, error) {
		again := r.Clone(r.Context())
		again.Body = io.NopCloser(bytes.NewReader(body))
		return p.base.RoundTrip(again)
	}
	p.requests.Add(1)
	p.bytes.Add(int64(len(body)))
	if strings.HasPrefix(r.URL.Path, "/v1/watch") {
		p.streams.Add(1)
	}
	if p.intercept != nil && r.URL.Path == syncPath {
		response, err = p.intercept(r, body, send)
	} else {
		response, err = send()
	}
	if err == nil {
		response.Body = counted{response.Body, &p.bytes}
	}
	return response, err
}

type counted struct {
	io.ReadCloser
	bytes *atomic.Int64
}

func (c counted) Read(into []byte) (int, error) {
	count, err := c.ReadCloser.Read(into)
	c.bytes.Add(int64(count))
	return count, err
}

// page is the refusal of a proxy.
func page(status int) (*http.Response, error) {
	return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader("<html>"))}, nil
}

// each calls work for each number at the same time, and requires success.
func each(t testing.TB, count int, work func(number int) error) {
	t.Helper()
	failures := make([]error, count)
	var all sync.WaitGroup
	for number := range count {
		all.Go(func() { failures[number] = work(number) })
	}
	all.Wait()
	if err := errors.Join(failures...); err != nil {
		t.Fatal(err)
	}
}

func patient(t testing.TB) context.Context {
	limited, cancel := context.WithTimeout(ctx, 2*Patience)
	t.Cleanup(cancel)
	return limited
}

// rarelyBeating returns a configuration whose next regular heartbeat comes after the patience of a test.
func rarelyBeating(t *testing.T, plugins ...string) Config {
	config := server(t, plugins...).Config()
	config.SessionTimeout = 5 * Patience
	return config
}

func TestLocksExcludeThroughLostRepeatedAndLateRequests(t *testing.T) {
	var count atomic.Int64
	var late sync.WaitGroup
	defer late.Wait()
	faults := func(r *http.Request, body []byte, send func() (*http.Response, error)) (*http.Response, error) {
		switch count.Add(1) % 11 {
		case 3:
			return nil, errors.New("the request is lost")
		case 5, 7:
			if response, err := send(); err == nil {
				response.Body.Close()
			}
			if count.Load()%11 == 5 {
				return nil, errors.New("the response is lost")
			}
		case 9:
			// This request reaches the server beside the later ones.
			request := Must(http.NewRequestWithContext(patient(t), "POST", r.URL.String(), bytes.NewReader(body)))
			request.Header, request.Close = r.Header.Clone(), true
			late.Go(func() {
				if response, err := http.DefaultClient.Do(request); err == nil {
					response.Body.Close()
				}
			})
			return page(504)
		}
		return send()
	}
	config := server(t, "lock").Config()
	config.SessionTimeout = Patience
	sessions := []*Session{open(t, (&tap{intercept: faults}).in(config)), open(t, (&tap{intercept: faults}).in(config))}
	Must(sessions[0].Create(ctx, "/faults", nil))
	var holders, writes atomic.Int64
	each(t, 6, func(worker int) error {
		s := sessions[worker%2]
		for round := range 12 {
			limit := Patience
			if round%3 == 0 {
				limit = time.Duration(worker+round) * time.Millisecond
			}
			limited, cancel := context.WithTimeout(ctx, limit)
			grant, err := NewLock(s, Locks, "faults").Acquire(limited)
			if cancel(); err != nil && limit < Patience {
				continue
			} else if err != nil {
				return err
			}
			if holders.Add(1) != 1 {
				t.Error("the lock has two holders")
			}
			_, err = s.Set(grant, "/faults", nil, WithGuard(grant.Guard()))
			writes.Add(1)
			holders.Add(-1)
			if err = errors.Join(err, grant.Release(ctx)); err != nil {
				return err
			}
		}
		return nil
	})
	other := server(t).Session(t)
	Must(NewLock(other, Locks, "faults").Acquire(patient(t)))
	Equal(t, Must(other.Get(ctx, "/faults")).Stat.Version, writes.Load())
	for _, s := range sessions {
		Is(t, s.CloseNow(), nil)
	}
}

func TestAWaiterLeavesAServerThatHangsOrIsDead(t *testing.T) {
	for _, fault := range []string{"hangs", "dead", "balancer"} {
		t.Run(fault, func(t *testing.T) {
			config := rarelyBeating(t, "lock")
			if fault != "balancer" {
				config.Endpoints = append(config.Endpoints, proxy(t, func(*http.Response) bool { return false }).URL)
			}
			var broken atomic.Value
			var requests atomic.Int64
			isBroken := make(chan bool)
			network := &tap{intercept: func(r *http.Request, body []byte, send func() (*http.Response, error)) (*http.Response, error) {
				if bytes.Contains(body, []byte("ticket")) && broken.CompareAndSwap(nil, r.URL.Host) {
					close(isBroken)
				}
				// The balancer has a second server, which gets every other request.
				if broken.Load() != r.URL.Host || fault == "balancer" && requests.Add(1)%2 == 0 {
					return send()
				}
				if fault != "dead" {
					<-r.Context().Done()
				}
				return nil, errors.New("the connection is lost")
			}}
			held := Must(NewLock(server(t).Session(t), Locks, fault).Acquire(ctx))
			s := open(t, network.in(config))
			waiting := Async(func() (*Grant, error) { return NewLock(s, Locks, fault).Acquire(ctx) })
			Receive(t, isBroken)
			Is(t, held.Release(ctx), nil)
			grant := Must(waiting(t))
			Must(s.Put(grant, "/after-"+fault, nil, WithGuard(grant.Guard())))
			Is(t, grant.Release(ctx), nil)
		})
	}
}

func TestARevocationAndALossNeedNoHeartbeat(t *testing.T) {
	s := open(t, rarelyBeating(t, "lock"))
	revoked, lost := Must(NewLock(s, Locks, "at-once").Acquire(ctx)), Must(NewLock(s, Locks, "deleted").Acquire(ctx))
	half, cancel := context.WithTimeout(ctx, Patience/2)
	defer cancel()
	released := Async(func() (bool, error) {
		select {
		case <-revoked.Done():
		case <-half.Done():
		}
		return half.Err() == nil, revoked.Release(ctx)
	})
	server(t).Run(t, "revoke", "/locks/at-once")
	Equal(t, Must(released(t)), true)
	Is(t, context.Cause(revoked), ErrRevoked)
	Must(server(t).Session(t).Delete(ctx, lost.Guard().Path))
	select {
	case <-lost.Lease().Done():
	case <-half.Done():
	}
	Is(t, context.Cause(lost.Lease()), ErrGrantLost)
	Is(t, lost.Release(ctx), ErrGrantLost)
}

func TestManyWaitsShareTheRequestsOfTheLoop(t *testing.T) {
	const waits = 200
	holder, network := server(t, "lock").Session(t), new(tap)
	s, grants := open(t, network.in(rarelyBeating(t))), make([]*Grant, waits)
	lock := func(s *Session, number int) (*Grant, error) {
		return NewLock(s, Locks, fmt.Sprint("waits-", number)).Acquire(patient(t))
	}
	each(t, waits, func(number int) (err error) { grants[number], err = lock(holder, number); return err })
	var waiting []func(*testing.T) (*Grant, error)
	for number := range waits {
		waiting = append(waiting, Async(func() (*Grant, error) { return lock(s, number) }))
	}
	Eventually(t, "all waits", func() bool { return Waits(s) == waits })
	Equal(t, network.requests.Load() < waits, true)
	for number := waits - 1; number >= 0; number-- {
		Is(t, grants[number].Release(ctx), nil)
		Is(t, Must(waiting[number](t)).Release(ctx), nil)
	}
	Eventually(t, "the end of all wishes", func() bool { return Wishes(s) == 0 })
}

func TestAnUnlistedWaitGetsNoGrantThatAnotherCallerHasReleased(t *testing.T) {
	cluster := server(t, "lock")
	cluster.Run(t, "mount", "add", "/unlisted", "lock", "--config", `{"reentrant":true}`)
	for mount, isCounted := range map[string]bool{Locks: false, "/unlisted": true} {
		t.Run(mount[1:], func(t *testing.T) {
			holder, s := cluster.Session(t), open(t, rarelyBeating(t))
			hold := func(s *Session, number int) (*Grant, error) {
				return s.Hold(patient(t), mount, map[string]any{"name": fmt.Sprint("unlisted-", number)})
			}
			var last *Grant
			var waiting func(*testing.T) (*Grant, error)
			for number := range ListedAlways + 1 {
				last = Must(hold(holder, number))
				waiting = Async(func() (*Grant, error) { return hold(s, number) })
				Eventually(t, "the wait", func() bool { return Waits(s) == number+1 })
			}
			ListAllAfter(s, time.Hour)
			// This write follows the last request that lists the newest wait.
			Must(s.Put(ctx, "/unlisted-write", nil))
			Is(t, last.Release(ctx), nil)
			second := Must(hold(s, ListedAlways))
			Is(t, second.Release(ctx), nil)
			ListAllAfter(s, 0)

			first := Must(waiting(t))
			// A reentrant lock has kept the count of the wait.
			Equal(t, first.Token() == second.Token(), isCounted)
			Must(s.Put(first, "/unlisted-write", nil, WithGuard(first.Guard())))
			Is(t, first.Release(ctx), nil)
			Is(t, errorOf(NewLock(holder, mount, fmt.Sprint("unlisted-", ListedAlways)).TryAcquire(ctx)), nil)
		})
	}
}

func TestThousandsOfLocksDoNotTravelWithEachWrite(t *testing.T) {
	const locks, writes = 3000, 100
	network, config := new(tap), rarelyBeating(t, "lock")
	s, other, grants := open(t, network.in(config)), open(t, config), make([]*Grant, locks)
	each(t, locks, func(number int) (err error) {
		// A long name fills more than one request.
		grants[number], err = NewLock(s, Locks, fmt.Sprintf("thousands-%050d", number)).Acquire(ctx)
		return err
	})
	before, began := network.bytes.Load(), time.Now()
	for range writes {
		Must(s.Put(ctx, "/thousands", nil))
	}
	// The client lists all grants again after a pause, which limits these lists to about 2 MB per second. If each
	// write takes as long as that pause, each one rightly has a list.
	sent, took := network.bytes.Load()-before, time.Since(began)
	if sent/writes > locks*50 && float64(sent) > 2e6*took.Seconds() {
		t.Errorf("each write has cost %d bytes, and taken %v", sent/writes, took/writes)
	}
	deleted := []int{0, locks / 2, locks - 1}
	for _, number := range deleted {
		Must(other.Delete(ctx, grants[number].Guard().Path))
	}
	// With so many grants, the server itself can need a fifth of the session timeout to find a loss.
	limit := time.After(config.SessionTimeout/5 + Patience)
	for _, number := range deleted {
		select {
		case <-grants[number].Done():
		case <-limit:
			t.Fatalf("the loss of grant %d was not noticed", number)
		}
	}
	Is(t, grants[1].Err(), nil)
}

func TestAProxyRefusesOnlyTheWriteThatItDislikes(t *testing.T) {
	const limit = 300 << 10
	network := &tap{intercept: func(_ *http.Request, body []byte, send func() (*http.Response, error)) (*http.Response, error) {
		if len(body) > limit {
			return page(413)
		} else if bytes.Contains(body, []byte("DROP TABLE")) {
			return page(403)
		}
		return send()
	}}
	s := open(t, network.in(server(t, "lock").Config()))
	grant := Must(NewLock(s, Locks, "proxied").Acquire(ctx))
	values := map[string]error{
		"small": nil, strings.Repeat("x", limit*2/3): nil, strings.Repeat("y", limit*2/3): nil,
		strings.Repeat("x", limit): ErrTooLarge, "DROP TABLE": ErrBadReply,
	}
	var results []func(*testing.T) (bool, error)
	for value, expected := range values {
		results = append(results, Async(func() (bool, error) {
			path := fmt.Sprint("/proxied-", value[:1], len(value))
			_, err := s.Put(ctx, path, []byte(value))
			isWritten := Must(s.Exists(ctx, path)) != nil
			return errors.Is(err, expected) && !errors.Is(err, ErrOutcomeUnknown) && isWritten == (err == nil), err
		}))
	}
	for _, result := range results {
		if isRight, err := result(t); !isRight {
			t.Error(err)
		}
	}
	Is(t, errorOf(s.Hold(ctx, Locks, map[string]string{"name": "DROP TABLE"})), ErrBadReply)
	Is(t, errorOf(NewGroup(s, "proxied").Join(ctx, "w", MemberSpec{Zone: "DROP TABLE"})), ErrBadReply)
	Must(NewGroup(s, "proxied").Join(ctx, "w", MemberSpec{}))
	Is(t, errorOf(s.Put(ctx, "/proxied", bytes.Repeat([]byte("x"), 11<<20))), ErrTooLarge)
	Is(t, grant.ReleaseWith(ctx, strings.Repeat("x", limit)), ErrTooLarge)
	Must(NewLock(server(t).Session(t), Locks, "proxied").TryAcquire(ctx))
	Must(s.Watch(ctx, "/DROP TABLE")).Close()
	Must(s.Put(ctx, "/proxied", nil))
}

func TestASessionPollsIfAProxyRefusesTheLoop(t *testing.T) {
	for _, status := range []int{403, 404, 405} {
		var refusals atomic.Int64
		network := &tap{intercept: func(*http.Request, []byte, func() (*http.Response, error)) (*http.Response, error) {
			refusals.Add(1)
			return page(status)
		}}
		s := open(t, network.in(server(t, "lock").Config()))
		Is(t, Must(NewLock(s, Locks, "refused").Acquire(ctx)).Release(ctx), nil)
		Equal(t, refusals.Load(), 1)
	}
}

func TestAnOutcomeThatTheRecipeRejectsIsReported(t *testing.T) {
	s := server(t, "lock").Session(t)
	grant := Must(s.Hold(ctx, Locks, []byte(`{"name": "outcome"}`)))
	Is(t, grant.ReleaseWith(ctx, 7), ErrBadArguments)
	Must(NewLock(server(t).Session(t), Locks, "outcome").TryAcquire(ctx))
}

func TestAMemberThatWasRemovedJoinsAgain(t *testing.T) {
	s := server(t).Session(t)
	group := NewGroup(s, "rejoined")
	members := make([]*Member, 4)
	each(t, len(members), func(number int) (err error) {
		members[number], err = group.Join(patient(t), "w", MemberSpec{})
		return err
	})
	first := members[0]
	for _, member := range members {
		Equal(t, member == first, true)
	}
	owner := Must(first.Own(ctx, Handler{}))
	Is(t, LeaveBehindItsBack(first), nil)
	Receive(t, owner.Done())
	Is(t, owner.Err(), ErrMemberLeft)

	second := Must(group.Join(ctx, "w", MemberSpec{}))
	Is(t, LeaveBehindItsBack(second), nil)
	third := Must(group.Join(ctx, "w", MemberSpec{}))
	Equal(t, []bool{first.Incarnation() < second.Incarnation(), second.Incarnation() < third.Incarnation()}, []bool{true, true})
	Is(t, errors.Join(first.Leave(ctx), second.Leave(ctx)), nil)
	Must(third.Own(ctx, Handler{}))
	Must(s.Txn(ctx).If(third.Guard()).Then(OpCheck("/")).Commit())
}

func TestASlowWatchMissesNothingAndDelaysNobody(t *testing.T) {
	const sets = 12
	s, value := server(t).Session(t), bytes.Repeat([]byte("x"), 400<<10)
	Must(s.Create(ctx, "/slow", nil))
	slow, quick := Must(s.Watch(ctx, "/slow", WithData())), Must(s.Watch(ctx, "/slow"))
	var written []Zxid
	for range sets {
		written = append(written, Must(s.Set(ctx, "/slow", value)).Zxid)
		Equal(t, Receive(t, quick.Events()).Zxid, written[len(written)-1])
	}
	Eventually(t, "the pause of the slow watch", func() bool { return PausedWatches(s) == 1 })
	for _, zxid := range written {
		event := Receive(t, slow.Events())
		Equal(t, []any{event.Zxid, len(event.Changes[0].Data)}, []any{zxid, len(value)})
	}
	Eventually(t, "a current watch", func() bool { return slow.Age() == 0 && slow.Position() >= written[sets-1] })
}

func TestALargeSnapshotIsExactBesideAWriter(t *testing.T) {
	const nodes = 12
	writer, value := server(t).Session(t), bytes.Repeat([]byte("x"), 100<<10)
	path := func(number int) string { return fmt.Sprintf("/parts/%02d", number) }
	each(t, nodes, func(number int) error { return errorOf(writer.Put(ctx, path(number), value, WithParents())) })
	// Each part is followed by a transaction that changes the first node and the last.
	network := &tap{intercept: func(_ *http.Request, body []byte, send func() (*http.Response, error)) (*http.Response, error) {
		if bytes.Contains(body, []byte("paging")) {
			Must(writer.Txn(ctx).Then(OpSet(path(0), value), OpSet(path(nodes-1), value)).Commit())
		}
		return send()
	}}
	client := newClient(t, network.in(server(t).Config()))
	view := Must(client.Cache(ctx, "/parts")).View()
	Equal(t, []any{len(view.Nodes), view.Nodes[path(0)].Version > 0, network.streams.Load()}, []any{nodes + 1, true, 0})
	Equal(t, view.Nodes[path(0)].Version, view.Nodes[path(nodes-1)].Version)

	watch := Must(Must(client.Session(ctx)).Watch(ctx, "/parts", WithRecursive(), WithData(), WithSnapshot()))
	snapshot := Receive(t, watch.Events()).Changes
	Equal(t, len(snapshot), nodes+1)
	for _, node := range snapshot {
		Equal(t, []any{node.Kind, node.Stat.Version}, []any{Existing, node.Version})
	}
}

func TestFurtherWatchesUseStreams(t *testing.T) {
	network := new(tap)
	s := open(t, network.in(rarelyBeating(t)))
	watches := make([]*Watch, WatchesPerSession+2)
	each(t, len(watches), func(number int) (err error) { watches[number], err = s.Watch(ctx, "/further"); return err })
	created := Must(s.Create(ctx, "/further", nil))
	for _, watch := range watches {
		Equal(t, Receive(t, watch.Events()).Zxid, created.Zxid)
	}
	Equal(t, network.streams.Load() >= 2 && network.streams.Load() < WatchesPerSession, true)
}

// mechanisms runs a benchmark with the loop, and with the polls.
func mechanisms(b *testing.B, run func(b *testing.B, server *folkmoottest.Server, config Config)) {
	for _, name := range []string{"loop", "polls"} {
		b.Run(name, func(b *testing.B) {
			server := folkmoottest.Start(b)
			config := server.Config()
			if name == "polls" {
				config.Endpoints[0] = withoutSync(b, server.URL)
			}
			run(b, server, config)
		})
	}
}

// BenchmarkLocks has 32 handlers acquire and release a lock each, in one session.
func BenchmarkLocks(b *testing.B) {
	const handlers = 32
	mechanisms(b, func(b *testing.B, server *folkmoottest.Server, config Config) {
		server.Run(b, "mount", "add", Locks, "lock")
		client := Must(New(config))
		defer client.Close()
		var begun atomic.Int64
		b.ResetTimer()
		each(b, handlers, func(handler int) (err error) {
			for err == nil && begun.Add(1) <= int64(b.N) {
				var grant *Grant
				if grant, err = client.Lock(ctx, Locks, fmt.Sprint(handler)); err == nil {
					err = grant.Release(ctx)
				}
			}
			return err
		})
		b.StopTimer()
		b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "locks/s")
	})
}

// BenchmarkJoin counts the bytes of two members' bodies until the second one has 500 of 10,000 partitions. Run it
// with -benchtime=1x.
func BenchmarkJoin(b *testing.B) {
	const partitions = 10_000
	mechanisms(b, func(b *testing.B, server *folkmoottest.Server, config Config) {
		network := new(tap)
		config.SessionTimeout = Patience
		client := Must(New(network.in(config)))
		defer client.Close()
		var serving [2]atomic.Int64
		own := func(group string, number int, share int64) {
			s := Must(client.NewSession(ctx))
			Must(Must(NewGroup(s, group).Join(ctx, fmt.Sprint(number), MemberSpec{})).Own(ctx, Handler{Serve: func(p *Partition) {
				serving[number].Add(1)
				defer serving[number].Add(-1)
				<-p.Done()
			}}))
			for deadline := time.Now().Add(2 * Patience); serving[number].Load() < share; time.Sleep(time.Millisecond) {
				if time.Now().After(deadline) {
					b.Fatalf("the member serves only %d partitions", serving[number].Load())
				}
			}
		}
		server.Run(b, "partition", "create", "joined", "--ranges", fmt.Sprint(partitions), "--readiness", "false")
		own("joined", 0, partitions)
		server.Run(b, "partition", "configure", "joined", "--readiness", "true", "--policy", "sticky-balanced", "--approval-percent", "100")
		network.bytes.Store(0)
		b.ResetTimer()
		own("joined", 1, 500)
		b.StopTimer()
		b.ReportMetric(float64(network.bytes.Load())/1e6, "MB")
	})
}
