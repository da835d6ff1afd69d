package folkmoot_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	. "github.com/folkmoot/folkmoot/client/go"
)

func newClient(t *testing.T, config Config) *Client {
	client := Must(New(config))
	t.Cleanup(func() { client.Close() })
	return client
}

// expire ends a session, which a write notices sooner than a heartbeat.
func expire(t *testing.T, s *Session) {
	server(t).Run(t, "session", "expire", fmt.Sprint(s.ID()), "--now")
	s.Delete(ctx, "/absent")
	Receive(t, s.Done())
}

func TestLocalCopiesOutliveTheSharedSession(t *testing.T) {
	client := newClient(t, server(t).Config())
	concurrent := Async(func() (*Session, error) { return client.Session(ctx) })
	first := Must(client.Session(ctx))
	Equal(t, Must(concurrent(t)).ID(), first.ID())
	cache, discovery, router := Must(client.Cache(ctx, "/lasting")), Must(client.Discover(ctx, "lasting")), Must(client.Router(ctx, "lasting"))
	expire(t, first)
	second := Must(client.Session(ctx))
	Must(second.Create(ctx, "/lasting", nil))
	Must(NewGroup(second, "lasting").Join(ctx, "w", MemberSpec{}))
	server(t).Run(t, "partition", "create", "lasting", "--ranges", "1")
	Eventually(t, "current copies", func() bool {
		return len(cache.View().Nodes) == 1 && len(discovery.Members()) == 1 && len(router.Routes()) == 1 &&
			cache.Age()+discovery.Age()+router.Age() == 0
	})
	client.Close()
	Is(t, errorOf(client.Session(ctx)), ErrSessionEnded)
	Eventually(t, "their end", func() bool { return discovery.Err() != nil && router.Err() != nil })
}

func TestALeaderCampaignsAgainUntilItsShutdown(t *testing.T) {
	client, terms := newClient(t, server(t, "election").Config()), make(chan *Leadership, 8)
	lead := func(ctx context.Context) error {
		return client.Lead(ctx, Candidate{Name: "lasting", ID: "a"}, func(ctx context.Context, l *Leadership) error {
			terms <- l
			<-ctx.Done()
			return nil
		})
	}
	running, shutDown := context.WithCancel(ctx)
	defer shutDown()
	service := Async(func() (bool, error) { return true, lead(running) })
	first := Receive(t, terms)
	Must(first.Session().Delete(ctx, first.Guard().Path))
	Equal(t, Receive(t, terms).Token() > first.Token(), true)

	standby, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	defer cancel()
	Is(t, lead(standby), nil)
	Equal(t, len(terms), 0)
	shutDown()
	Must(service(t))
	for _, result := range []error{nil, errors.New("own")} {
		Is(t, client.Lead(ctx, Candidate{Name: "lasting"}, func(context.Context, *Leadership) error { return result }), result)
	}
}

func TestObserversKeepTheTokenOfALeaderWithNewData(t *testing.T) {
	s := server(t, "election").Session(t)
	election := NewElection(s, Elections, "proclaimed")
	grant := Must(election.Campaign(ctx, "a", "one"))
	leaders := Must(election.Observe(ctx)).Leaders()
	Receive(t, leaders)
	Must(s.Set(ctx, grant.Guard().Path, []byte(`{"id":"a","data":"two"}`)))
	Equal(t, *Receive(t, leaders), Leader{ID: "a", Data: "two", Token: grant.Token()})
	Is(t, election.Proclaim(ctx, grant, "three"), nil)
	Equal(t, *Receive(t, leaders), Leader{ID: "a", Data: "three", Token: grant.Token()})
	Equal(t, Must(election.Leader(ctx)).Data, "three")
}

func TestAConsumerRepeatsAnItemAndFinishesItAtAShutdown(t *testing.T) {
	client := newClient(t, server(t, "queue").Config())
	queue := NewQueue(Must(client.Session(ctx)), Queues, "lasting")
	Is(t, queue.Put(ctx, "first"), nil)
	running, shutDown := context.WithTimeout(ctx, Patience)
	defer shutDown()
	Is(t, client.Consume(running, Consumer{Name: "lasting"}, func(ctx context.Context, d *Delivery) error {
		if d.Attempt == 1 {
			return errors.New("no database")
		}
		shutDown()
		return queue.PutAll(ctx, []any{"second", "third"})
	}), nil)
	Equal(t, Must(queue.Length(ctx)), QueueLength{Ready: 2})
}
