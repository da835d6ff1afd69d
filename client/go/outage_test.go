package folkmoot

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyPausesForAnOperatorGrowLong(t *testing.T) {
	c := &Client{ctx: context.Background(), after: func(time.Duration) <-chan time.Time { return time.After(0) }}
	var pause servicePause
	for _, err := range []error{ErrAccessDenied, ErrUnauthenticated, unreachable("a", errors.New("remote error: tls: bad certificate"))} {
		for range 10 {
			pause.wait(background, c, time.Now(), err)
		}
		Equal(t, pause.last, "30s")
		pause.wait(background, c, time.Now(), unreachable("a", errSilence))
		Equal(t, pause.last, "4s")
	}
}

// silentAtClose never answers the close of a session.
type silentAtClose struct{ http.RoundTripper }

func (s silentAtClose) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != "DELETE" {
		return s.RoundTripper.RoundTrip(r)
	}
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func TestServicesAndClientsCloseWithinTheLease(t *testing.T) {
	for _, passed := range []time.Duration{890950 * time.Millisecond, time.Hour} {
		m := newMock(t, 1, func(c *Client) { c.config.RequestTimeout, c.transport = 2*Patience, silentAtClose{c.transport} })
		Must(Async(func() (bool, error) {
			defer m.client.Close()
			return true, m.client.Run(background, func(context.Context, *Session) error { m.pass(passed); return nil })
		})(t))
	}
}

func TestTheEndOfASessionIsTheReasonToRunAgain(t *testing.T) {
	_, err := runOnce(background, newMock(t, 1).Session, func(ctx context.Context, s *Session) error {
		s.end(ErrSessionEnded.because("expired"))
		<-ctx.Done()
		return gaveUp(reasonOf(ctx), false, nil)
	})
	Is(t, err, ErrSessionEnded)
}

func TestASessionLogsTheFailedHeartbeatsOfAnOutageOnce(t *testing.T) {
	var logs *Logs
	withLogs := func(c *Client) { logs = LogsOf(&c.config) }
	check := func(m *mock, next func() *exchange) {
		for outage := 1; outage <= 2; outage++ {
			for range 3 {
				next().respond(401, refusal(ErrUnauthenticated, false, false))
			}
			m.renew(next(), `,"wishes":[]`)
			Equal(t, logs.Count("a heartbeat has failed"), outage)
		}
	}
	loop := newLoopMock(t, 2, withLogs)
	check(loop.mock, func() *exchange { return loop.sync() })
	polling := newMock(t, 2, withLogs)
	check(polling, polling.beat)
}

func TestASessionWithAGrantLogsEachJeopardyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := openFar(t, true, farEndpoints[0])
		s.mu.Lock()
		s.holdLocked(Guard{}, s.until)
		s.mu.Unlock()
		for outage := 1; outage <= 2; outage++ {
			f.dead.Store(farEndpoints[0])
			time.Sleep(s.timeout)
			f.dead.Store("")
			time.Sleep(s.timeout)
			Equal(t, []any{s.State(), f.logs.Count("level=WARN", "in jeopardy", "does not answer")}, []any{Active, outage})
		}
	})
}

func TestCloseWaitsForTheLogOfAnOutage(t *testing.T) {
	for words, start := range map[string]func(*Session){
		"in jeopardy": func(s *Session) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.holdLocked(Guard{}, s.until)
		},
		staleWords: func(s *Session) {
			idle := func(ctx context.Context, _ *Session) *Error { <-ctx.Done(); return nil }
			go new(replica).open(background, s.client, s, "/a", idle)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, s := openFar(t, true, farEndpoints[0])
			slowly := func(_ []string, a slog.Attr) slog.Attr {
				if strings.Contains(a.Value.String(), words) {
					time.Sleep(4 * s.timeout)
				}
				return a
			}
			s.client.config.Logger = slog.New(slog.NewTextHandler(f.logs, &slog.HandlerOptions{ReplaceAttr: slowly}))
			start(s)
			f.dead.Store(farEndpoints[0])
			time.Sleep(s.timeout)
			s.CloseNow()
			Equal(t, f.logs.Count(words), 1)
		})
	}
}

// refusingOpenings refuses the credential of each opening, and counts them.
type refusingOpenings struct {
	http.RoundTripper
	isRefusing atomic.Bool
	refused    atomic.Int64
}

func (o *refusingOpenings) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Path != "/v1/sessions" || !o.isRefusing.Load() {
		return o.RoundTripper.RoundTrip(r)
	}
	o.refused.Add(1)
	body := io.NopCloser(strings.NewReader(refusal(ErrUnauthenticated, false, false)))
	return &http.Response{StatusCode: http.StatusUnauthorized, Body: body}, nil
}

func TestAServiceAndACacheLogARevokedCredentialOnce(t *testing.T) {
	// Each function starts its subject, and returns the session that this uses.
	for words, start := range map[string]func(*mock) *Session{
		staleWords: func(m *mock) *Session {
			cache, _ := m.cache()
			return cache.fresh.session.Load()
		},
		"with a new session": func(m *mock) *Session {
			t.Cleanup(func() { m.client.Close() })
			sessions := make(chan *Session)
			go m.client.Run(background, func(ctx context.Context, s *Session) error {
				sessions <- s
				<-ctx.Done()
				return nil
			})
			return Receive(t, sessions)
		},
	} {
		network := new(refusingOpenings)
		m, logs := newLoggingMock(t, 2, func(c *Client) { network.RoundTripper, c.transport = c.transport, network })
		s := start(m)
		m.holdsPauses.Store(true)
		network.isRefusing.Store(true)
		for s.end(ErrSessionEnded.because("expired")); network.refused.Load() < 4; {
			Receive(t, m.pauses).end()
		}
		Equal(t, logs.Count(words, "unauthenticated"), 1)
	}
}
