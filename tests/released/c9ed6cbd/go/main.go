// A program that uses the Go client of release c9ed6cbd. Do not change it.
//
// It needs the standard recipes at their paths, and the map `go` of one range.
package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	fm "github.com/folkmoot/folkmoot/client/go"
)

// long is a time limit that no step reaches.
const long = time.Minute

var ctx = context.Background()

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func expect(holds bool) {
	if !holds {
		panic("a result is wrong")
	}
}

// refused returns a function that requires an error with this code.
func refused(code fm.Code) func(any, error) *fm.Error {
	return func(_ any, err error) *fm.Error {
		var found *fm.Error
		if !errors.Is(err, code) || !errors.As(err, &found) {
			panic(fmt.Sprintf("expected %s, got %v", code, err))
		}
		return found
	}
}

func main() {
	checkCodes()
	config := must(fm.ConfigFromEnvironment())
	config.SessionTimeout, config.ConnectTimeout, config.RequestTimeout = long, long, long
	client := must(fm.New(config))
	one, two := must(client.NewSession(ctx)), must(client.NewSession(ctx))
	expect(one.ID() != two.ID() && one.Timeout() == long && one.State() == fm.Active)
	nodes(one)
	grants(one, two)
	otherRecipes(one)
	groups(one)

	check(two.Close())
	<-two.Done()
	expect(errors.Is(two.Err(), fm.ErrSessionEnded))
	expect(must(two.WaitForStateChange(ctx, fm.Active)) == fm.Ended)
	check(client.Close())
	fmt.Println("the Go program works")
}

func nodes(s *fm.Session) {
	created := must(s.Create(ctx, "/go/a", []byte("one"), fm.WithParents(), fm.WithTTL(time.Hour)))
	node := must(s.Get(ctx, created.Path))
	expect(string(node.Data) == "one" && node.Stat.Czxid == created.Zxid && node.Zxid >= created.Zxid)
	expect(node.Stat.DataLength == 3 && node.Stat.Created.Equal(node.Stat.Modified))
	own := must(s.Create(ctx, "/go/n-", nil, fm.WithEphemeral(), fm.WithSequential()))
	expect(must(s.Exists(ctx, own.Path, fm.WithStale())).EphemeralOwner == s.ID())
	expect(slices.Equal(must(s.Children(ctx, "/go")), []string{"a", "n-00000000000000000000"}))

	watch := must(s.Watch(ctx, "/go", fm.WithRecursive(), fm.WithSnapshot(), fm.WithData()))
	snapshot := <-watch.Events()
	expect(snapshot.IsSnapshot && len(snapshot.Changes) == 3 && snapshot.Changes[0].Kind == fm.Existing)
	done := must(s.Txn(ctx).Then(
		fm.OpCheck("/go"),
		fm.OpSet("/go/a", []byte("two"), fm.WithVersion(0), fm.WithoutTTL()),
		fm.OpDelete(own.Path),
		fm.OpCreate("/go/b", nil),
	).Commit())
	event := <-watch.Events()
	expect(event.Zxid == done.Zxid && done.Results[1].Version == 1 && watch.Position() >= snapshot.Zxid)
	expect(event.Changes[0].Kind == fm.Set && string(event.Changes[0].Data) == "two")
	expect(event.Changes[1].Kind == fm.Deleted && event.Changes[2].Kind == fm.Created)
	check(watch.Err())
	watch.Close()
	earlier := must(s.Watch(ctx, "/go", fm.WithChildren(), fm.WithAfter(own.Zxid)))
	expect((<-earlier.Events()).Zxid == done.Zxid)
	earlier.Close()

	stale := refused(fm.ErrBadVersion)(s.Set(ctx, "/go/a", nil, fm.WithVersion(0)))
	expect(stale.Version == 1 && !stale.Retryable && !stale.OutcomeUnknown)
	multi := refused(fm.ErrMultiRefused)(s.Txn(ctx).Then(fm.OpCheck("/go"), fm.OpCreate("/go", nil)).Commit())
	expect(multi.Index == 1 && multi.Cause == fm.ErrNodeExists)
	must(s.Delete(ctx, "/go/b"))
	expect(must(s.Exists(ctx, "/go/b")) == nil)
}

func grants(one, two *fm.Session) {
	grant := must(fm.NewLock(one, fm.Locks, "go/a").Acquire(ctx))
	work, lease := grant.TimeLeft()
	expect(0 < work && work < lease && grant.Lease().Err() == nil && len(grant.Reply()) > 0)
	must(one.Set(grant, "/go/a", nil, fm.WithGuard(grant.Guard())))
	refused(fm.ErrHeld)(fm.NewSharedLock(two, fm.Locks, "go/a").TryAcquire(ctx))
	check(grant.Release(ctx))
	<-grant.Done()
	expect(errors.Is(context.Cause(grant), fm.ErrReleased))
	refused(fm.ErrGuardFailed)(one.Txn(ctx).If(grant.Guard()).Then(fm.OpDelete("/go/a")).Commit())
	again := must(two.Hold(ctx, fm.Locks, map[string]any{"name": "go/a"}, fm.WithOperation("acquire")))
	expect(again.Token() > grant.Token())
	check(again.Release(ctx))

	semaphore := fm.NewSemaphore(one, fm.Semaphores, "go")
	check(must(semaphore.Acquire(ctx, 1)).Release(ctx))
	check(must(semaphore.TryAcquire(ctx, 1)).Release(ctx))

	election := fm.NewElection(one, fm.Elections, "go")
	observer := must(election.Observe(ctx))
	expect(<-observer.Leaders() == nil)
	leading := must(election.Campaign(ctx, "ann", "east:80", fm.WithPriority(1)))
	expected := fm.Leader{ID: "ann", Data: "east:80", Token: leading.Token()}
	expect(*<-observer.Leaders() == expected && *must(election.Leader(ctx)) == expected)
	observer.Close()
}

func otherRecipes(s *fm.Session) {
	queue := fm.NewQueue(s, fm.Queues, "go")
	check(queue.Put(ctx, "a", fm.WithPriority(1), fm.WithDelay(0)))
	check(queue.PutAll(ctx, []any{"b", "c"}, fm.WithPriority(1)))
	first := must(queue.Take(ctx, fm.WithAckTimeout(long)))
	expect(string(first.Item) == `"a"` && first.Attempt == 1 && first.Guard().Token == first.Token())
	check(first.Extend(ctx, long))
	check(first.Ack(ctx))
	must(must(queue.TryTake(ctx)).AckWith(ctx, fm.OpCreate("/go/done", nil)))
	check(must(queue.TakeUpTo(ctx, 5))[0].Release(ctx, time.Hour))
	expect(must(queue.Redrive(ctx)) == 0)

	check(must(fm.NewBarrier(s, fm.Barriers, "go").Enter(ctx, 1)).Leave(ctx))
	latch := fm.NewLatch(s, fm.Latches, "go")
	expect(must(latch.Close(ctx, 2)) == 2 && must(latch.CountDown(ctx)) == 1)
	check(latch.Open(ctx))
	check(latch.Wait(ctx))
	limit := fm.NewRateLimit(s, fm.RateLimits, "go")
	expect(must(limit.TryTake(ctx, 1)) == 0)
	check(limit.Take(ctx, 1))

	counter := fm.NewCounter(s, "/counter")
	must(counter.Reset(ctx))
	var reply struct{ Total int64 }
	check(s.Call(ctx, "/counter", "add", map[string]int{"amount": 2}, &reply))
	expect(reply.Total == 2 && must(counter.Add(ctx, 1)) == 3 && must(counter.Get(ctx)) == 3)
}

func groups(s *fm.Session) {
	group := fm.NewGroup(s, "go")
	spec := fm.MemberSpec{Address: "a:1", Zone: "z", Capacity: []uint64{9}, Meta: map[string]string{"k": "v"}}
	member := must(group.Join(ctx, "a", spec))
	served := make(chan *fm.Partition, 1)
	owner := must(member.Own(ctx, fm.Handler{
		Prepare: func(context.Context, fm.PartitionID, fm.Keys) error { return nil },
		Serve:   func(partition *fm.Partition) { served <- partition },
	}))
	partition := <-served
	expect(partition.ID == 0 && partition.Keys == fm.Keys{IsRange: true, First: 0, Last: 1<<64 - 1, Name: ""})
	expect(owner.Partition(0) == partition && owner.PartitionOf("key") == partition && len(owner.Owned()) == 1)
	partition.ReportLoad(7)
	must(s.Set(partition, "/go/a", nil, fm.WithGuard(partition.Guard()), fm.WithGuard(member.Guard())))

	router := must(group.Router(ctx))
	for router.Zxid() < partition.Token() {
		<-router.Changed()
	}
	route, found := router.Route("key")
	expect(found && *route.Owner == fm.RouteMember{ID: "a", Address: "a:1", Zone: "z"})
	expect(route.Layout == owner.Layout() && len(router.Routes()) == 1 && router.Age() < long)
	expect(fm.KeyHash(nil) == 0x2d06800538d394c2)
	router.Close()
	discovery := must(group.Discover(ctx))
	info := discovery.Members()[0]
	expect(info.IsAvailable() && info.ID == member.ID() && info.Incarnation == member.Incarnation())
	expect(info.Session == s.ID() && info.Spec.Meta["k"] == "v")
	discovery.Close()

	check(group.Drain(ctx, "a"))
	expect(must(group.Members(ctx))[0].Draining)
	check(group.Undrain(ctx, "a"))
	check(member.ReportHealth(ctx, false))
	check(member.AnnounceRestart(ctx, time.Second))
	check(member.Leave(ctx))
	<-owner.Done()
	expect(errors.Is(owner.Err(), fm.ErrMemberLeft))
}
