// A program that uses what release 52391498 added to the Go client. Do not change it.
//
// It needs the map `go` of one range.
package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	fm "github.com/folkmoot/folkmoot/client/go"
)

// long is a time limit that no step reaches.
const long = 5 * time.Minute

var ctx = context.Background()

// The results of these functions depend on time or on other members, so they only have to compile.
var (
	_ = []interface{ Age() time.Duration }{&fm.Cache{}, &fm.Discovery{}, &fm.Observer{}, &fm.Watch{}}
	_ = []func(*fm.Owner, fm.PartitionID){(*fm.Owner).Fail, (*fm.Owner).GiveBack, (*fm.Owner).Unready}
	_ = []func(*fm.Partition){(*fm.Partition).Fail}
	_ = fm.CacheView{Zxid: fm.Zxid(0), Nodes: map[string]fm.CachedNode{"": {Data: []byte{}, Version: uint64(0)}}}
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

func main() {
	checkCodes()
	config := must(fm.ConfigFromEnvironment())
	config.SessionTimeout, config.ConnectTimeout, config.RequestTimeout = long, long, long
	var dialled atomic.Bool
	config.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		dialled.Store(true)
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	client := must(fm.New(config))
	session := must(client.NewSession(ctx))
	expect(dialled.Load())
	caches(client, session)
	services(client)
	partitions(session)
	check(session.CloseNow())
	check(client.Close())
	fmt.Println("the Go program works")
}

func caches(client *fm.Client, s *fm.Session) {
	cache := must(client.Cache(ctx, "/go"))
	expect(len(cache.View().Nodes) == 0)
	expect(must(s.Put(ctx, "/go/a", []byte("one"), fm.WithParents())).Version == 0)
	expect(must(s.Put(ctx, "/go/a", []byte("two"))).Version == 1)
	for cache.View().Nodes["/go/a"].Version < 1 {
		<-cache.Changed()
		check(cache.Err())
	}
	node, exists := cache.Get("/go/a")
	expect(exists && string(node.Data) == "two")
	cache.Close()
}

func services(client *fm.Client) {
	running, shutDown := context.WithCancel(ctx)
	defer shutDown()
	check(client.Run(running, func(ctx context.Context, _ *fm.Session) error {
		shutDown()
		<-ctx.Done()
		return nil
	}))
	own := errors.New("own")
	expect(errors.Is(client.Run(ctx, func(context.Context, *fm.Session) error { return own }), own))
}

func partitions(s *fm.Session) {
	member := must(fm.NewGroup(s, "go").Join(ctx, "a", fm.MemberSpec{}))
	var attempts atomic.Int32
	served := make(chan struct{})
	owner := must(member.Own(ctx, fm.Handler{
		TryServe: func(*fm.Partition) error {
			switch attempts.Add(1) {
			case 1:
				return errors.New("not yet")
			case 2:
				close(served)
			}
			return nil
		},
		Follow: func(fm.PartitionID, fm.Keys) {},
		Drop:   func(fm.PartitionID, fm.Keys) {},
		Split:  func(fm.PartitionID, fm.Keys, map[fm.PartitionID]fm.Keys) {},
		Merge:  func(fm.PartitionID, fm.Keys, fm.PartitionID, fm.Keys) {},
	}))
	<-served
	owner.RecordKey("key", uint64(1))
	owner.ReportMemberLoad(uint64(7))
	check(member.Leave(ctx))
}
