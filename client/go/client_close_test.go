package folkmoot_test

import (
	"context"
	"fmt"
	"testing"

	. "github.com/folkmoot/folkmoot/client/go"
)

// isClientClosed checks the result of a service that would have continued with an open client.
func isClientClosed(t *testing.T, result error) {
	t.Helper()
	Is(t, result, ErrSessionEnded)
	Equal(t, result.(*Error).Message, "the client is closed: create another one")
}

func TestTheResultsOfServicesAtTheCloseOfTheirClient(t *testing.T) {
	for _, kind := range []string{"Run", "Lead", "Consume"} {
		for name, result := range map[string]error{"success": nil, "cancellation": context.Canceled, "failure": errKilled} {
			t.Run(kind+"-"+name, func(t *testing.T) {
				p := newProcess(t, Patience)
				service, _ := p.start(kind, untilStopped(result))
				Is(t, p.Close(), nil)
				switch got := Receive(t, service.result); {
				case kind == "Run" && result == nil:
					Is(t, got, nil)
				case kind != "Consume" && result == errKilled:
					Is(t, got, errKilled)
				default:
					isClientClosed(t, got)
				}
			})
		}
	}
}

func TestTheCloseOfAClientDoesNotWaitForWorkWithoutAGrant(t *testing.T) {
	for _, kind := range []string{"Run", "Consume"} {
		t.Run(kind, func(t *testing.T) {
			p := newProcess(t, Patience)
			proceed := make(chan bool)
			defer close(proceed)
			_, session := p.start(kind, func(context.Context, *Session) error { <-proceed; return nil })
			Must(Async(func() (bool, error) { return true, p.Close() })(t))
			Is(t, session.Err(), ErrSessionEnded)
		})
	}
}

func TestTheContextOfRunLastsWhileACloseWaitsForAHolder(t *testing.T) {
	p := newProcess(t, Patience)
	isHolding := make(chan bool)
	service, _ := p.start("Run", func(stop context.Context, s *Session) error {
		grant := Must(NewLock(s, Locks, p.name).Acquire(ctx))
		defer grant.Release(ctx)
		closing := grant.Done()
		isHolding <- true
		<-closing
		if _, err := s.Put(stop, "/"+p.name, nil, WithGuard(grant.Guard())); err != nil {
			return fmt.Errorf("the last write: %v", err)
		}
		return stop.Err()
	})
	Receive(t, isHolding)
	Is(t, p.Close(), nil)
	Is(t, Receive(t, service.result), nil)
}

func TestWorkCanCloseItsClient(t *testing.T) {
	t.Run("Run", func(t *testing.T) {
		p := newProcess(t, Patience)
		service, _ := p.start("Run", func(context.Context, *Session) error { return p.Close() })
		Is(t, Receive(t, service.result), nil)
	})
	t.Run("Consume", func(t *testing.T) {
		p := newProcess(t, Patience)
		service, _ := p.start("Consume", func(context.Context, *Session) error { return p.Close() })
		isClientClosed(t, Receive(t, service.result))
	})
	t.Run("Lead", func(t *testing.T) {
		p := newProcess(t, Patience)
		Must(Async(func() (bool, error) {
			return true, p.Lead(ctx, Candidate{Name: p.name}, func(_ context.Context, l *Leadership) error {
				// The close would wait for this grant until the lease ends.
				l.Release(ctx)
				return p.Close()
			})
		})(t))
	})
}

func TestAMemberEndsWithItsClient(t *testing.T) {
	p := newProcess(t, Patience)
	observer := server(t).Session(t)
	service := Async(func() (bool, error) { return true, p.Join(ctx, p.name, "w", MemberSpec{}) })
	Eventually(t, "the member", func() bool { return p.member(observer, "w") != 0 })
	Is(t, p.Close(), nil)
	isClientClosed(t, errorOf(service(t)))
	Equal(t, p.member(observer, "w"), 0)
}
