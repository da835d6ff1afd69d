package folkmoot

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	stdlog "log"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// farCluster is a network in memory, for the clock of [synctest]. TCP, TLS and each request take one round trip.
type farCluster struct {
	roundTrip  atomic.Int64
	offersSync bool
	// dead and hanging are endpoints.
	dead, hanging atomic.Value
	heartbeats    atomic.Int64
	logs          *Logs

	accepted chan net.Conn
	closed   chan struct{}
}

const slowRoundTrip = 1200 * time.Millisecond

// openFar opens a session with the default timeout, while the link is still fast.
func openFar(t *testing.T, offersSync bool, endpoints ...string) (*farCluster, *Session) {
	f := &farCluster{offersSync: offersSync, accepted: make(chan net.Conn), closed: make(chan struct{})}
	f.roundTrip.Store(int64(time.Millisecond))
	server := &httptest.Server{Listener: f, Config: &http.Server{Handler: f, ErrorLog: stdlog.New(io.Discard, "", 0)}}
	server.TLS = &tls.Config{
		// A pipe has no buffer for a ticket.
		SessionTicketsDisabled: true,
		GetConfigForClient:     func(*tls.ClientHelloInfo) (*tls.Config, error) { f.travel(); return nil, nil },
	}
	server.StartTLS()
	trust := server.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
	trust.ServerName = "example.com"
	config := Config{Endpoints: endpoints, TLS: trust, DialContext: f.dial}
	f.logs = LogsOf(&config)
	s := Must(Must(New(config)).NewSession(background))
	t.Cleanup(func() {
		s.CloseNow()
		server.Config.Close()
		// The bubble must outlast the abandoned dials and requests.
		time.Sleep(time.Minute)
	})
	return f, s
}

func (f *farCluster) travel() { time.Sleep(time.Duration(f.roundTrip.Load())) }

func (f *farCluster) dial(_ context.Context, _, address string) (net.Conn, error) {
	if f.travel(); f.dead.Load() == "https://"+address {
		return nil, net.ErrClosed
	}
	near, far := net.Pipe()
	select {
	case f.accepted <- far:
		return near, nil
	case <-f.closed:
		return nil, net.ErrClosed
	}
}

func (f *farCluster) Accept() (net.Conn, error) {
	select {
	case connection := <-f.accepted:
		return connection, nil
	case <-f.closed:
		return nil, net.ErrClosed
	}
}

func (f *farCluster) Close() error   { close(f.closed); return nil }
func (f *farCluster) Addr() net.Addr { return &net.TCPAddr{} }

func (f *farCluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var asked syncRequest
	// Only the requests of the loop have a wait.
	_ = json.Unmarshal(Must(io.ReadAll(r.Body)), &asked)
	time.Sleep(millis(asked.Wait))
	f.travel()
	switch "https://" + r.Host {
	case f.hanging.Load():
		<-r.Context().Done()
		fallthrough
	case f.dead.Load():
		panic(http.ErrAbortHandler)
	}
	if r.URL.Path == "/v1/session/heartbeat" {
		f.heartbeats.Add(1)
	}
	fmt.Fprintf(w, `{"session":"7.secret","id":7,"timeout_ms":10000,"next_request":1,"sync":%t,"wishes":[],`, f.offersSync)
	fmt.Fprintf(w, `"lease_ms":%d,"jeopardy_ms":%d,"next_ms":%d}`, asked.Wait+9900, asked.Wait+6666, asked.Wait+2000)
}

var farEndpoints = []string{"https://a.test:1", "https://b.test:1", "https://c.test:1"}

func inBothMechanisms(t *testing.T, test func(t *testing.T, f *farCluster, s *Session)) {
	for name, offersSync := range map[string]bool{"loop": true, "polls": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, s := openFar(t, offersSync, farEndpoints...)
				test(t, f, s)
			})
		})
	}
}

// killServerOnSlowLink lets the session get used to a slow link, kills its server, and waits until it has left that.
func (f *farCluster) killServerOnSlowLink(t *testing.T, s *Session) {
	f.roundTrip.Store(int64(slowRoundTrip))
	time.Sleep(s.timeout)
	first := s.currentLink()
	f.dead.Store(farEndpoints[first.server])
	Receive(t, first.ctx.Done())
}

func TestASessionOnASlowLinkStaysAtTheFirstHealthyServer(t *testing.T) {
	inBothMechanisms(t, func(t *testing.T, f *farCluster, s *Session) {
		f.killServerOnSlowLink(t, s)
		next := s.currentLink()
		time.Sleep(3 * s.timeout)
		Equal(t, []any{next.ctx.Err(), s.State()}, []any{nil, Active})
		// A heartbeat beside the loop's request would need a connection too, and delay the lease.
		Equal(t, f.heartbeats.Load() == 0, f.offersSync)
	})
}

func TestASessionOnAFastLinkLeavesAHangingServerWithinTwoHeartbeats(t *testing.T) {
	inBothMechanisms(t, func(t *testing.T, f *farCluster, s *Session) {
		time.Sleep(s.timeout)
		first, began := s.currentLink(), time.Now()
		f.hanging.Store(farEndpoints[first.server])
		Receive(t, first.ctx.Done())
		if took := time.Since(began); took > 4010*time.Millisecond {
			t.Fatalf("the session has left its server after %v", took)
		}
	})
}

// expectTimeForFailover lets the session's server hang. The lease must outlast a request on a new, slow connection.
func (f *farCluster) expectTimeForFailover(t *testing.T, s *Session) {
	link := s.currentLink()
	f.hanging.Store(farEndpoints[link.server])
	Receive(t, link.ctx.Done())
	if _, lease := s.timeLeft(); lease <= 3*slowRoundTrip {
		t.Fatalf("the session has left its server with a lease of %v", lease)
	}
}

func TestLateResponsesLeaveTimeForAFailover(t *testing.T) {
	inBothMechanisms(t, func(t *testing.T, f *farCluster, s *Session) {
		f.roundTrip.Store(int64(1900 * time.Millisecond))
		time.Sleep(s.timeout)
		f.expectTimeForFailover(t, s)
	})
}

func TestTheSetUpOfASlowConnectionDoesNotDelayTheNextFailover(t *testing.T) {
	inBothMechanisms(t, func(t *testing.T, f *farCluster, s *Session) {
		f.killServerOnSlowLink(t, s)
		s.mu.Lock()
		renewed := s.renewed
		s.mu.Unlock()
		Receive(t, renewed)
		f.expectTimeForFailover(t, s)
	})
}

func TestReadsAndStreamsAllowForANewConnectionToABalancer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := openFar(t, true, farEndpoints[0])
		f.roundTrip.Store(int64(slowRoundTrip))
		patience := s.patience(readPatience).next
		Equal(t, s.sendOrdinary(background, 0, request{method: "GET", path: "/v1/nodes/"}, patience).status, 200)

		s.requests = s.client.newTransport()
		_, err := s.listen(background, 0, stream{path: func() string { return "/v1/watch/" }}, patience)
		Is(t, err, io.EOF)
	})
}
