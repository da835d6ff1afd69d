package folkmoot_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	. "github.com/folkmoot/folkmoot/client/go"
)

// outage is a transport whose new requests can fail.
type outage struct {
	http.RoundTripper
	isOn atomic.Bool
}

func (o *outage) RoundTrip(r *http.Request) (*http.Response, error) {
	if o.isOn.Load() {
		return nil, errors.New("the network is down")
	}
	return o.RoundTripper.RoundTrip(r)
}

// process is a client whose other timeouts are longer than the patience of a test.
type process struct {
	*Client
	t       *testing.T
	name    string
	logs    *Logs
	network *outage
}

func newProcess(t *testing.T, shutdownTimeout time.Duration) *process {
	p := &process{t: t, name: strings.ReplaceAll(t.Name(), "/", "-"), network: new(outage)}
	config := server(t, "lock", "election", "queue").Config()
	config.SessionTimeout = 3 * Patience
	config.RequestTimeout = 3 * Patience
	config.ShutdownTimeout = shutdownTimeout
	config.WrapTransport = func(base http.RoundTripper) http.RoundTripper {
		p.network.RoundTripper = base
		return p.network
	}
	p.logs = LogsOf(&config)
	p.Client = newClient(t, config)
	return p
}

// running is a service in the background.
type running struct {
	shutDown context.CancelFunc
	result   chan error
	// sessions has the session of each call of the work.
	sessions chan *Session
}

// work is the work of any kind of service.
type work func(context.Context, *Session) error

func untilStopped(result error) work {
	return func(ctx context.Context, _ *Session) error { <-ctx.Done(); return result }
}

// start returns a service, and the session in which its work has begun.
func (p *process) start(kind string, work work) (*running, *Session) {
	service, shutDown := context.WithCancel(ctx)
	p.t.Cleanup(shutDown)
	r := &running{shutDown, make(chan error, 1), make(chan *Session, 8)}
	announced := func(ctx context.Context, s *Session) error { r.sessions <- s; return work(ctx, s) }
	if kind == "Consume" {
		Is(p.t, NewQueue(server(p.t).Session(p.t), Queues, p.name).Put(ctx, "item"), nil)
	}
	go func() {
		switch kind {
		case "Lead":
			r.result <- p.Lead(service, Candidate{Name: p.name}, func(ctx context.Context, l *Leadership) error { return announced(ctx, l.Session()) })
		case "Consume":
			consumer := Consumer{Name: p.name, AckTimeout: 3 * Patience}
			r.result <- p.Consume(service, consumer, func(ctx context.Context, d *Delivery) error { return announced(ctx, d.Session()) })
		default:
			r.result <- p.Run(service, announced)
		}
	}()
	return r, Receive(p.t, r.sessions)
}

// member returns the session with which an id is in the process's group, or 0.
func (p *process) member(observer *Session, id string) uint64 {
	if stat := Must(observer.Exists(ctx, "/folkmoot/groups/"+p.name+"/live/"+id)); stat != nil {
		return stat.EphemeralOwner
	}
	return 0
}

var errKilled = errors.New("signal: killed")

func TestOnlyAShutdownWithoutALossReturnsAnOwnError(t *testing.T) {
	for _, kind := range []string{"Lead", "Run"} {
		for _, events := range []string{"loss", "loss,shutdown", "shutdown,loss", "shutdown"} {
			t.Run(kind+"-"+strings.ReplaceAll(events, ",", "-"), func(t *testing.T) {
				p := newProcess(t, Patience)
				stopped := make(chan bool, 8)
				proceed := make(chan bool)
				service, session := p.start(kind, func(ctx context.Context, _ *Session) error {
					<-ctx.Done()
					stopped <- true
					<-proceed
					return errKilled
				})
				for i, event := range strings.Split(events, ",") {
					switch event {
					case "loss":
						expire(t, session)
					case "shutdown":
						service.shutDown()
					}
					if i == 0 {
						Receive(t, stopped)
					}
				}
				close(proceed)
				switch events {
				case "loss":
					Receive(t, service.sessions)
					Equal(t, p.logs.Count(errKilled.Error()), 1)
				case "loss,shutdown", "shutdown,loss":
					Is(t, Receive(t, service.result), nil)
					Equal(t, p.logs.Count(errKilled.Error()), 1)
				default:
					Is(t, Receive(t, service.result), errKilled)
				}
			})
		}
	}
}

func TestALeaderThatNoticesItsLossFirstCampaignsAgain(t *testing.T) {
	p := newProcess(t, Patience)
	results := []error{errKilled, nil}
	Is(t, p.Lead(ctx, Candidate{Name: p.name}, func(ctx context.Context, l *Leadership) (result error) {
		if len(results) > 0 {
			result = results[0]
			results = results[1:]
			Must(l.Session().Delete(ctx, l.Guard().Path))
			return result
		}
		results = nil
		return nil
	}), nil)
	Equal(t, results == nil, true)
}

func TestAWholeShutdownInAnOutageHasOneTimeout(t *testing.T) {
	for _, way := range []string{"signals", "close"} {
		t.Run(way, func(t *testing.T) {
			p := newProcess(t, 200*time.Millisecond)
			observer := server(t).Session(t)
			Must(p.Cache(ctx, "/"+p.name))
			isReady := make(chan bool)
			finish := make(chan bool)
			leader, _ := p.start("Lead", untilStopped(nil))
			consumer, _ := p.start("Consume", func(ctx context.Context, _ *Session) error {
				grant := Must(p.Lock(ctx, Locks, p.name))
				isReady <- true
				<-finish
				grant.Release(ctx)
				return nil
			})
			owner, _ := p.start("Run", func(ctx context.Context, s *Session) error {
				me := Must(NewGroup(s, p.name).Join(ctx, "owner", MemberSpec{}))
				server(t).Run(t, "partition", "create", p.name, "--ranges", "1")
				Must(me.Own(ctx, Handler{Serve: func(*Partition) { isReady <- true }}))
				<-ctx.Done()
				return me.Leave(context.Background())
			})
			Receive(t, isReady)
			Receive(t, isReady)
			joined, leave := context.WithCancel(ctx)
			defer leave()
			member := &running{shutDown: leave, result: make(chan error, 1)}
			go func() { member.result <- p.Join(joined, p.name, "member", MemberSpec{}) }()
			Eventually(t, "the member", func() bool { return p.member(observer, "member") != 0 })

			p.network.isOn.Store(true)
			services := []*running{leader, owner, member, consumer}
			closed := make(chan error, 1)
			if way == "close" {
				go func() { closed <- p.Close() }()
			} else {
				for _, service := range services {
					service.shutDown()
				}
			}
			for _, service := range services {
				if service == consumer {
					close(finish)
				}
				if result := Receive(t, service.result); way == "close" {
					Is(t, result, ErrSessionEnded)
				} else {
					Is(t, result, nil)
				}
			}
			if way == "signals" {
				go func() { closed <- p.Close() }()
			}
			Is(t, Receive(t, closed), ErrOutcomeUnknown, context.DeadlineExceeded)
			Equal(t, p.logs.Count("shutdown timeout"), 1)
		})
	}
}

func TestAShutdownHurriesNeitherOtherWorkNorALaterShutdown(t *testing.T) {
	p := newProcess(t, 2*time.Second)
	first, _ := p.start("Run", untilStopped(nil))
	later, session := p.start("Lead", untilStopped(nil))
	grant := Must(p.Lock(ctx, Locks, p.name))
	p.network.isOn.Store(true)
	first.shutDown()
	Is(t, Receive(t, first.result), nil)
	released := Async(func() (bool, error) { return true, grant.Release(ctx) })
	p.network.isOn.Store(false)
	Must(released(t))

	p.network.isOn.Store(true)
	began := time.Now()
	later.shutDown()
	Is(t, Receive(t, later.result), nil)
	Is(t, session.Err(), ErrSessionEnded)
	Equal(t, []any{time.Since(began) >= 2*time.Second, p.logs.Count("shutdown timeout")}, []any{true, 2})
}

func TestAServiceClosesItsFormerSessionAfterAnOutage(t *testing.T) {
	p := newProcess(t, time.Millisecond)
	observer := server(t).Session(t)
	var calls atomic.Int64
	service, _ := p.start("Run", func(ctx context.Context, s *Session) error {
		if calls.Add(1) > 1 {
			return untilStopped(nil)(ctx, s)
		}
		Must(NewGroup(s, p.name).Join(ctx, "w", MemberSpec{}))
		p.network.isOn.Store(true)
		return fmt.Errorf("the first attempt: %w", ErrGrantLost)
	})
	p.logs.Await(t, "trying again", "the first attempt")
	p.network.isOn.Store(false)
	Receive(t, service.sessions)
	Eventually(t, "the end of the former session", func() bool { return p.member(observer, "w") == 0 })
}

func TestAMemberJoinsAgainAndLeavesAtItsShutdown(t *testing.T) {
	config := server(t).Config()
	p := &process{Client: newClient(t, config), name: "lasting-member"}
	observer := server(t).Session(t)
	Is(t, p.Join(ctx, "a/b", "w", MemberSpec{}), ErrBadMember)
	joined, leave := context.WithCancel(ctx)
	defer leave()
	service := Async(func() (bool, error) { return true, p.Join(joined, p.name, "w", MemberSpec{}) })
	Eventually(t, "the member", func() bool { return p.member(observer, "w") != 0 })
	first := p.member(observer, "w")
	server(t).Run(t, "session", "expire", fmt.Sprint(first), "--now")
	Eventually(t, "its next session", func() bool { return p.member(observer, "w") > first })
	leave()
	Must(service(t))
	Equal(t, p.member(observer, "w"), 0)
}

func TestTheLockOfAClientExcludesItsCallersAndOutlivesASession(t *testing.T) {
	p := newProcess(t, Patience)
	first := Must(p.Lock(ctx, Locks, p.name))
	Is(t, errorOf(p.Lock(ctx, Locks, p.name, WithoutWaiting())), ErrHeld)
	Is(t, errorOf(p.Lock(ctx, Locks, p.name, WithVersion(1))), ErrBadArguments)
	Is(t, first.Release(ctx), nil)
	for range 2 {
		defer Must(p.Lock(ctx, Locks, p.name, WithShared(), WithoutWaiting())).Release(ctx)
	}

	// No heartbeat has reported this end yet.
	former := Must(p.Session(ctx))
	server(t).Run(t, "session", "expire", fmt.Sprint(former.ID()), "--now")
	grant := Must(p.Lock(ctx, Locks, p.name+"-next"))
	Is(t, former.Err(), ErrSessionEnded)
	Is(t, grant.Release(ctx), nil)
}
