package folkmoot_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	. "github.com/folkmoot/folkmoot/client/go"
)

func briefly(t *testing.T) context.Context {
	limited, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	t.Cleanup(cancel)
	return limited
}

func TestLocks(t *testing.T) {
	a, b := server(t, "lock").Session(t), server(t).Session(t)
	Must(a.Create(ctx, "/fenced", nil))
	held := Must(NewLock(a, Locks, "db/x").Acquire(ctx))
	Must(a.Set(held, "/fenced", nil, WithGuard(held.Guard())))
	for _, s := range []*Session{a, b} {
		Is(t, errorOf(NewLock(s, Locks+"/", "db/x").TryAcquire(ctx)), ErrHeld)
		Is(t, errorOf(NewLock(s, Locks, "db/x").Acquire(briefly(t))), context.DeadlineExceeded)
	}
	waiting := Async(func() (*Grant, error) { return NewSharedLock(b, Locks, "db/x").Acquire(ctx) })
	Is(t, held.Release(held), nil)
	Is(t, errorOf(a.Set(ctx, "/fenced", nil, WithGuard(held.Guard()))), ErrGuardFailed)
	reader, second := Must(waiting(t)), Must(NewSharedLock(a, Locks, "db/x").Acquire(ctx))
	Equal(t, reader.Token() > held.Token(), true)
	Is(t, errors.Join(reader.Release(ctx), second.Release(ctx)), nil)
	for _, name := range []string{"a#b", "\xff"} {
		Is(t, errorOf(NewLock(a, Locks, name).Acquire(ctx)), ErrBadName)
	}

	own := Must(b.Hold(ctx, Locks, map[string]string{"name": "db/x"}))
	Must(a.Delete(ctx, own.Guard().Path))
	Is(t, own.Release(ctx), ErrGrantLost)
}

func TestALockExcludesGoroutinesAndSessionsThatGiveUpAtAnyMoment(t *testing.T) {
	sessions := []*Session{server(t, "lock").Session(t), server(t).Session(t)}
	var holders atomic.Int64
	var all sync.WaitGroup
	for worker := range 6 {
		all.Go(func() {
			s := sessions[worker%2]
			for i := range 8 {
				limit := Patience
				if i%2 == 0 {
					limit = time.Duration(worker+i*i) * time.Millisecond
				}
				limited, cancel := context.WithTimeout(ctx, limit)
				grant, err := NewLock(s, Locks, "contended").Acquire(limited)
				if cancel(); err == nil {
					count := holders.Add(1)
					_, err = s.Txn(grant).If(grant.Guard()).Then(OpCheck("/")).Commit()
					holders.Add(-1)
					if err = errors.Join(err, grant.Release(ctx)); err != nil || count != 1 {
						t.Error(count, err)
					}
				} else if limit == Patience {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	limited, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	Must(NewLock(server(t).Session(t), Locks, "contended").Acquire(limited))
}

func TestARevokedGrantThatIsIgnoredIsReleasedAfterItsLease(t *testing.T) {
	s := server(t, "lock").Session(t)
	grant := Must(NewLock(s, Locks, "revoked").Acquire(ctx))
	server(t).Run(t, "revoke", "/locks/revoked")
	Is(t, context.Cause(grant), ErrRevoked)
	Is(t, context.Cause(grant.Lease()), ErrGrantLost)
	Is(t, grant.Release(ctx), ErrGrantLost)
	Must(NewLock(s, Locks, "revoked").TryAcquire(ctx))
}

func TestSemaphores(t *testing.T) {
	server(t, "semaphore").Run(t, "mount", "add", "/three", "semaphore", "--config", `{"permits": 3}`)
	semaphore := NewSemaphore(server(t).Session(t), "/three", "a")
	two := Must(semaphore.Acquire(ctx, 2))
	Is(t, errorOf(semaphore.TryAcquire(ctx, 2)), ErrHeld)
	Is(t, errorOf(semaphore.Acquire(ctx, 4)), Code("too-many-permits"))
	Must(semaphore.TryAcquire(ctx, 1))
	waiting := Async(func() (*Grant, error) { return semaphore.Acquire(ctx, 2) })
	Is(t, two.Release(ctx), nil)
	Must(waiting(t))
}

func TestElections(t *testing.T) {
	election := func() *Election { return NewElection(server(t, "election").Session(t), Elections, "a/b~%") }
	alice, bob := election(), election()
	Equal(t, Must(bob.Leader(ctx)), nil)
	first := Must(alice.Campaign(ctx, "alice", "a:1"))
	observer := Must(bob.Observe(ctx))
	Equal(t, Receive(t, observer.Leaders()), &Leader{"alice", "a:1", first.Token()})
	waiting := Async(func() (*Grant, error) { return bob.Campaign(ctx, "bob", "b:1", WithPriority(2)) })
	Is(t, first.Release(ctx), nil)
	second := Must(waiting(t))
	leader := Receive(t, observer.Leaders())
	if leader == nil {
		// The campaign has begun after the resignation.
		leader = Receive(t, observer.Leaders())
	}
	Equal(t, leader, &Leader{"bob", "b:1", second.Token()})
	Equal(t, Must(alice.Leader(ctx)), leader)
	Is(t, second.Release(ctx), nil)
	Equal(t, Receive(t, observer.Leaders()), nil)
}

func TestQueues(t *testing.T) {
	s := server(t, "queue").Session(t)
	queue := NewQueue(s, Queues, "mail")
	Equal(t, Must(queue.TryTake(ctx)), nil)
	Is(t, errorOf(queue.Take(briefly(t))), context.DeadlineExceeded)
	Is(t, queue.Put(ctx, "first"), nil)
	delivery := Must(queue.Take(ctx))
	Is(t, delivery.Extend(ctx, time.Hour), nil)
	Is(t, delivery.Release(ctx, 0), nil)
	again := Must(queue.Take(ctx))
	Equal(t, []any{string(again.Item), again.Attempt}, []any{`"first"`, delivery.Attempt + 1})
	Is(t, delivery.Ack(ctx), ErrNotHolder)
	Is(t, errorOf(delivery.AckWith(ctx, OpCreate("/sent", nil))), ErrGuardFailed)
	Must(again.AckWith(ctx, OpCreate("/sent", nil)))

	Is(t, queue.PutAll(ctx, []any{1, 2}), nil)
	Is(t, queue.Put(ctx, 3, WithPriority(1)), nil)
	Is(t, queue.Put(ctx, 4, WithDelay(time.Hour)), nil)
	var items string
	for _, delivery := range Must(queue.TakeUpTo(ctx, 100, WithAckTimeout(time.Hour))) {
		items += string(delivery.Item)
		Is(t, delivery.Ack(ctx), nil)
	}
	Equal(t, items, "312")

	server(t).Run(t, "mount", "add", "/once", "queue", "--config", `{"deliveries_max": 1}`)
	queue = NewQueue(s, "/once", "mail")
	Is(t, queue.Put(ctx, nil), nil)
	Is(t, Must(queue.Take(ctx)).Release(ctx, 0), nil)
	Equal(t, Must(queue.Redrive(ctx)), 1)
}

func TestBarriersAndLatches(t *testing.T) {
	s := server(t, "barrier", "latch").Session(t)
	barrier := NewBarrier(s, Barriers, "round")
	enter := func() (*Participant, error) { return barrier.Enter(ctx, 3) }
	first, second := Async(enter), Async(enter)
	inside := []*Participant{Must(enter()), Must(first(t)), Must(second(t))}
	Is(t, inside[0].Leave(briefly(t)), context.DeadlineExceeded)
	Is(t, inside[1].Release(ctx), nil)
	Is(t, inside[2].Leave(ctx), nil)
	Is(t, errorOf(barrier.Enter(briefly(t), 2)), context.DeadlineExceeded)

	latch := NewLatch(s, Latches, "loaded")
	Equal(t, Must(latch.Close(ctx, 2)), 2)
	waiting := Async(func() (bool, error) { return true, latch.Wait(ctx) })
	Equal(t, Must(latch.CountDown(ctx)), 1)
	Is(t, latch.Wait(briefly(t)), context.DeadlineExceeded)
	Is(t, latch.Open(ctx), nil)
	Must(waiting(t))
}

func TestRateLimitsAndCalls(t *testing.T) {
	server(t, "rate-limit", "counter").Run(t, "mount", "add", "/hourly", "rate-limit", "--config", `{"permits": 2, "per_ms": 3600000}`)
	s := server(t).Session(t)
	limit := NewRateLimit(s, "/hourly", "api")
	Is(t, limit.Take(ctx, 1), nil)
	Equal(t, Must(limit.TryTake(ctx, 1)), time.Duration(0))
	after, err := limit.TryTake(ctx, 1)
	Is(t, err, ErrLimited)
	Equal(t, after > 20*time.Minute && after <= 30*time.Minute, true)

	var raw []byte
	Is(t, s.Call(ctx, "/counter", "reset", nil, nil), nil)
	Is(t, s.Call(ctx, "/counter", "add", []byte(`{"amount": 9007199254740993}`), &raw), nil)
	Equal(t, string(raw), `{"total":9007199254740993}`)
	Is(t, s.Call(ctx, "/counter", "read", nil, new(string)), ErrBadReply, ErrOutcomeUnknown)
	Is(t, errorOf(s.Hold(ctx, "/counter", nil, WithOperation("read"))), ErrBadReply)
	Is(t, s.Call(ctx, "/counter", "reset", nil, nil, WithGuard(Guard{"/counter", 1})), ErrGuardFailed)
	Equal(t, Must(NewCounter(s, "/counter").Get(ctx)), 9007199254740993)
}

func TestGroups(t *testing.T) {
	s := server(t).Session(t)
	group, seen := NewGroup(s, "found"), NewGroup(server(t).Session(t), "found")
	discovery := Must(seen.Discover(ctx))
	Equal(t, len(discovery.Members()), 0)
	await := func(expected string) {
		t.Helper()
		for got := ""; got != expected; {
			Receive(t, discovery.Changed())
			Is(t, discovery.Err(), nil)
			m := discovery.Members()[0]
			got = fmt.Sprintln(m.ID, m.State, m.IsAvailable(), m.Spec)
			got = got[:len(got)-1]
		}
	}
	me := Must(group.Join(ctx, "w", MemberSpec{Address: "a:1"}))
	Equal(t, Must(group.Join(ctx, "w", MemberSpec{"a:2", "z", []uint64{4}, map[string]string{"k": "v"}})) == me, true)
	const spec = " &{a:2 z [4] map[k:v]}"
	await("w alive true" + spec)
	info := Must(seen.Members(ctx))[0]
	Equal(t, []any{info.Incarnation, info.Session}, []any{me.Incarnation(), s.ID()})
	Is(t, errorOf(seen.Join(ctx, "w", MemberSpec{})), ErrMemberInUse)
	Is(t, me.ReportHealth(ctx, false), nil)
	await("w alive false" + spec)
	Is(t, errors.Join(me.AnnounceRestart(ctx, time.Minute), seen.Drain(ctx, "w")), nil)
	await("w draining false" + spec)
	Is(t, seen.Undrain(ctx, "w"), nil)
	await("w alive true" + spec)
	Must(s.Txn(ctx).If(me.Guard()).Then(OpCheck("/")).Commit())
	Is(t, me.Leave(ctx), nil)
	await("w gone false <nil>")
	Is(t, errorOf(me.Own(ctx, Handler{})), ErrMemberLeft)

	// The handle of a former incarnation cannot end the next one.
	next := Must(group.Join(ctx, "w", MemberSpec{}))
	Is(t, me.Leave(ctx), nil)
	Must(s.Txn(ctx).If(next.Guard()).Then(OpCheck("/")).Commit())
}

func TestPartitionsMoveWithoutTwoOwners(t *testing.T) {
	var serving sync.Map
	var prepares, loads atomic.Int64
	between := proxy(t, func(r *http.Response) bool {
		if strings.HasSuffix(r.Request.URL.Path, "/loads") && r.StatusCode == http.StatusOK {
			loads.Add(1)
		}
		return false
	})
	own := func(id string) (*Member, *Owner) {
		s := open(t, Config{Endpoints: []string{between.URL}, SessionTimeout: Patience})
		me := Must(NewGroup(s, "moving").Join(ctx, id, MemberSpec{Address: id + ":1"}))
		return me, Must(me.Own(ctx, Handler{
			Prepare: func(context.Context, PartitionID, Keys) error {
				if prepares.Add(1) == 1 {
					return errors.New("not yet")
				}
				return nil
			},
			Serve: func(p *Partition) {
				if other, isTaken := serving.LoadOrStore(p.ID, id); isTaken {
					t.Errorf("%s and %s serve %d", other, id, p.ID)
				}
				defer serving.Delete(p.ID)
				p.ReportLoad(7)
				<-p.Done()
				if _, err := s.Txn(p.Lease()).If(p.Guard()).Then(OpCheck("/")).Commit(); err != nil && s.Err() == nil {
					t.Errorf("cannot flush after %v: %v", context.Cause(p), err)
				}
			},
		}))
	}
	group := NewGroup(server(t).Session(t), "moving")
	router := Must(group.Router(ctx))
	_, first := own("w1")
	Equal(t, []any{len(router.Routes()), first.Layout()}, []any{0, 0})
	server(t).Run(t, "partition", "create", "moving", "--ranges", "5")
	settles := func(owner *Owner, id string) {
		t.Helper()
		isElsewhere := func(route Route) bool { return route.Owner == nil || route.Owner.Address != id+":1" }
		Eventually(t, "the partitions of "+id, func() bool {
			return len(owner.Owned()) == 5 && len(router.Routes()) == 5 && !slices.ContainsFunc(router.Routes(), isElsewhere)
		})
	}
	settles(first, "w1")
	before := first.PartitionOf("colour")
	route, _ := router.Route("colour")
	Equal(t, []any{route.Partition, route.Keys, route.Layout}, []any{before.ID, before.Keys, first.Layout()})
	_, row, _ := strings.Cut(server(t).Run(t, "partition", "route", "moving", "colour"), "colour")
	Equal(t, strings.Fields(row)[0], route.Partition)

	me, second := own("w2")
	Is(t, group.Drain(ctx, "w1"), nil)
	settles(second, "w2")
	Is(t, context.Cause(before), ErrRevoked)
	Equal(t, second.PartitionOf("colour").Token() > before.Token(), true)
	Is(t, errors.Join(group.Undrain(ctx, "w1"), me.Leave(ctx)), nil)
	settles(first, "w1")
	Equal(t, prepares.Load() > 5, true)
	Eventually(t, "a report of loads", func() bool { return loads.Load() > 0 })
}

func TestRoutersFindNamesAndReadLargeMaps(t *testing.T) {
	s := server(t).Session(t)
	server(t).Run(t, "partition", "create", "named", "--name", "a", "--name", "b", "--readiness", "false", "--replicas", "2")
	group := NewGroup(s, "named")
	Must(group.Join(ctx, "w1", MemberSpec{}))
	Must(group.Join(ctx, "w2", MemberSpec{}))
	router := Must(group.Router(ctx))
	Eventually(t, "a follower", func() bool {
		route, ok := router.Route("b")
		return ok && route.Keys.Name == "b" && route.Owner != nil && len(route.Followers) == 1 && route.Followers[0].ID != route.Owner.ID
	})
	_, ok := router.Route("c")
	Equal(t, ok, false)

	server(t).Run(t, "partition", "create", "large", "--ranges", "1001")
	routes := Must(NewGroup(s, "large").Router(ctx)).Routes()
	Equal(t, []any{len(routes), routes[1000].Keys.Last}, []any{1001, uint64(1<<64 - 1)})
}

func TestAReentrantLockEndsWithItsLastHolder(t *testing.T) {
	server(t).Run(t, "mount", "add", "/reentrant", "lock", "--config", `{"reentrant":true}`)
	s, name := server(t).Session(t), map[string]string{"name": "a"}
	held := Must(s.Hold(ctx, "/reentrant", name))
	inner := Must(s.Hold(ctx, "/reentrant", name))
	Is(t, errorOf(NewLock(s, "/reentrant", "a").TryAcquire(ctx)), ErrHeld)
	Is(t, held.Release(ctx), nil)
	other := NewLock(server(t).Session(t), "/reentrant", "a")
	Is(t, errorOf(other.TryAcquire(ctx)), ErrHeld)
	Is(t, inner.Release(ctx), nil)
	Is(t, errorOf(other.TryAcquire(ctx)), nil)
}

func TestGoroutinesThatShareAReentrantLockAllGetIt(t *testing.T) {
	server(t).Run(t, "mount", "add", "/nested", "lock", "--config", `{"reentrant":true}`)
	s, name := server(t).Session(t), map[string]string{"name": "a"}
	var all []func(*testing.T) (int, error)
	for range 6 {
		all = append(all, Async(func() (rounds int, err error) {
			for ; rounds < 10 && err == nil; rounds++ {
				var held *Grant
				if held, err = s.Hold(ctx, "/nested", name); err == nil {
					err = held.Release(ctx)
				}
			}
			return rounds, err
		}))
	}
	for _, result := range all {
		Equal(t, Must(result(t)), 10)
	}
	Is(t, errorOf(NewLock(server(t).Session(t), "/nested", "a").TryAcquire(ctx)), nil)
}
