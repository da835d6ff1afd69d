// A program that uses what release 88c3e5c3 added to the Go client. Do not change it.
//
// It needs the standard recipes at /locks, /elections and /queues.
package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	fm "github.com/folkmoot/folkmoot/client/go"
)

// long is a time limit that no step reaches.
const long = 5 * time.Minute

var ctx = context.Background()

// These only have to compile.
var (
	_ = fm.Config{TokenFile: "token"}
	_ = fm.Preparation{Data: fm.DataState(""), Source: &fm.Source{Member: "", Address: "", Token: fm.Zxid(0)}}
	_ = fm.Leadership{Grant: (*fm.Grant)(nil)}
	_ = fm.MapSpec{
		Ranges: 1, Names: []string{}, Policy: "", PolicyConfig: any(nil), OnLoss: "",
		MinPartitions: 1, MaxPartitions: 1, FixedRanges: false, Replicas: 1, Readiness: new(bool),
		OfflineDelay: new(time.Duration), PrepareTimeout: new(time.Duration),
		RevokeTimeout: new(time.Duration), MinResidence: new(time.Duration),
		MovesInFlightMax: 1, MemberMovesInFlightMax: 1, BalancePerMinute: new(int),
		RecoveryPerMinute: 1, ApprovalPercent: new(int),
	}
	_ func(*fm.Cache) fm.Zxid = (*fm.Cache).Zxid
)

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

// counted counts the requests that pass through it.
type counted struct {
	base     http.RoundTripper
	requests *atomic.Int64
}

func (c counted) RoundTrip(request *http.Request) (*http.Response, error) {
	c.requests.Add(1)
	return c.base.RoundTrip(request)
}

func main() {
	expect(fm.ErrMountInUse == "mount-in-use" && fm.ErrMountChanged == "mount-changed")
	expect(fm.DataEmpty == "empty" && fm.DataBehind == "behind" && fm.DataCurrent == "current")
	file := filepath.Join(filepath.Dir(os.Getenv("FOLKMOOT_CA")), "context.toml")
	config := must(fm.ConfigFromContext(file))
	config.SessionTimeout, config.ConnectTimeout, config.RequestTimeout = long, long, long
	var requests atomic.Int64
	config.WrapTransport = func(base http.RoundTripper) http.RoundTripper { return counted{base, &requests} }
	client := must(fm.New(config))
	session := must(client.Session(ctx))
	expect(must(client.Session(ctx)) == session && requests.Load() > 0)

	must(session.Create(ctx, "/go", nil, fm.WithTTL(time.Hour)))
	expect(must(session.Get(ctx, "/go")).TTL == time.Hour)
	grants(session)
	lead(client, session)
	consume(client, session)
	stores(client, session)
	check(client.Close())
	fmt.Println("the Go program works")
}

// The standard lock takes no outcome, but the grant ends all the same.
func grants(s *fm.Session) {
	lock := fm.NewLock(s, "/locks", "go")
	expect(must(lock.Acquire(ctx)).ReleaseWith(ctx, map[string]bool{"done": true}) != nil)
	check(must(lock.Acquire(ctx)).Release(ctx))
}

func lead(client *fm.Client, s *fm.Session) {
	election := fm.NewElection(s, "/elections", "go")
	running, shutDown := context.WithCancel(ctx)
	defer shutDown()
	candidate := fm.Candidate{Mount: "/elections", Name: "go", ID: "a", Data: "first", Priority: uint32(1)}
	check(client.Lead(running, candidate, func(ctx context.Context, leadership *fm.Leadership) error {
		check(leadership.Proclaim(ctx, "second"))
		leader := must(fm.NewElection(leadership.Session(), "/elections", "go").Leader(ctx))
		expect(leader.Data == "second" && leader.Token == leadership.Token())
		shutDown()
		<-ctx.Done()
		return nil
	}))
	grant := must(election.Campaign(ctx, "b", ""))
	check(election.Proclaim(ctx, grant, "third"))
	expect(must(election.Leader(ctx)).Data == "third")
	check(grant.Release(ctx))
}

func consume(client *fm.Client, s *fm.Session) {
	queue := fm.NewQueue(s, "/queues", "go").WithBackoff()
	check(queue.Put(ctx, 7))
	expect(must(queue.Length(ctx)) == fm.QueueLength{Ready: uint64(1), Delayed: 0, Taken: 0, Dead: 0})
	running, shutDown := context.WithCancel(ctx)
	defer shutDown()
	consumer := fm.Consumer{Mount: "/queues", Name: "go", AckTimeout: long}
	check(client.Consume(running, consumer, func(ctx context.Context, delivery *fm.Delivery) error {
		must(delivery.AckWith(ctx, fm.OpCreate("/go-done", nil)))
		must(delivery.Session().Get(ctx, "/go-done"))
		shutDown()
		return nil
	}))
	expect(must(queue.Length(ctx)) == fm.QueueLength{})
}

func stores(client *fm.Client, s *fm.Session) {
	group, timeout := fm.NewGroup(s, "go"), long
	spec := fm.MapSpec{Ranges: 1, OnLoss: "wait", PrepareTimeout: &timeout}
	expect(must(group.EnsureMap(ctx, spec)) && !must(group.EnsureMap(ctx, spec)))
	member := must(group.Join(ctx, "a", fm.MemberSpec{Address: "a:1"}))
	var hasStarted, wasEmpty atomic.Bool
	served := make(chan struct{})
	handler := fm.Handler{
		Prepare: func(ctx context.Context, _ fm.PartitionID, _ fm.Keys) error {
			preparation, isKnown := fm.PreparationFrom(ctx)
			wasEmpty.Store(isKnown && preparation.Data == fm.DataEmpty && preparation.Source == nil)
			return nil
		},
		Serve: func(partition *fm.Partition) {
			close(served)
			<-partition.Done()
		},
	}
	must(member.OwnReplicas(ctx, handler, func(context.Context, map[fm.PartitionID]fm.Keys) {
		hasStarted.Store(true)
	}))
	<-served
	expect(hasStarted.Load() && wasEmpty.Load())
	discovery, router := must(client.Discover(ctx, "go")), must(client.Router(ctx, "go"))
	expect(len(discovery.Members()) == 1 && len(router.Routes()) == 1)
	discovery.Close()
	router.Close()
	check(member.Leave(ctx))
}
