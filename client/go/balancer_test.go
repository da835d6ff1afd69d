package folkmoot

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestAConnectionToAServerWithoutALeaderIsReplaced(t *testing.T) {
	m := newMock(t, 1)
	for _, kind := range []struct {
		send  func()
		queue chan *exchange
	}{{m.beatNow.raise, m.beats}, {func() { m.get() }, m.others}, {func() { go m.Watch(background, "/a") }, m.watching}} {
		kind.send()
		first := Receive(t, kind.queue)
		first.respond(503, refusal(ErrNoLeader, true, false))
		if Receive(t, kind.queue).peer == first.peer {
			t.Errorf("%s was repeated on the same connection", first.line)
		}
	}
}

func TestACopyOvertakesAHeartbeatThatHangs(t *testing.T) {
	m := newMock(t, 1)
	result := Async(func() (response, error) {
		return m.sendVital(background, 0, 4*time.Second, request{method: "POST", path: "/v1/session/heartbeat"}), nil
	})
	Receive(t, m.beats)
	Receive(t, m.beats).respond(429, "a limit of the proxy")
	Receive(t, m.beats).respond(200, "{}")
	Equal(t, Must(result(t)).status, 200)
}

func TestAttemptsBehindOneAddressAreShortAtFirst(t *testing.T) {
	s := &Session{client: newMock(t, 1).client, timeout: 10 * time.Second}
	patience := s.patience(readPatience)
	for _, seconds := range []int{2, 2, 2, 2, 4, 8, 15} {
		Equal(t, patience.next.Seconds(), seconds)
		patience.record(unreachable("", errSilence))
		patience.record(foreignError("", 502))
	}
}

func TestAWriteKeepsItsNumberAfterEachFailureBehindAProxy(t *testing.T) {
	for status, body := range map[int]string{502: "<html>", 504: "<html>", 503: refusal(ErrNoLeader, true, false)} {
		m := newMock(t, 1)
		m.holdsPauses.Store(true)
		ctx, cancel := context.WithCancel(background)
		result := m.set(ctx, "x")
		m.expect(1, "x").respond(status, body)
		pause := Receive(t, m.pauses)
		cancel()
		_, err := result(t)
		Is(t, err, ErrOutcomeUnknown)
		pause.end()
		m.expect(1, "x")
	}
}

// stream answers with each text of the channel.
func (e *exchange) stream(t *testing.T) chan<- string {
	texts := make(chan string, 1)
	t.Cleanup(func() { close(texts) })
	e.answer <- func(w http.ResponseWriter) {
		for text := range texts {
			fmt.Fprint(w, text)
			w.(http.Flusher).Flush()
		}
	}
	return texts
}

func TestARouterSkipsServersThatLagAndReportsItsAge(t *testing.T) {
	m := newMock(t, 1)
	result := Async(func() (*Router, error) { return NewGroup(m.Session, "g").Router(background) })
	events := Receive(t, m.watching).stream(t)
	announce := func(zxid, layout int) {
		events <- fmt.Sprintf("event: changed\ndata: {\"zxid\":%d,\"layout\":%d}\n\n", zxid, layout)
	}
	announce(8, 1)
	m.expect(0, "/map").respond(200, `{"zxid":8}`)
	router := Must(result(t))
	announce(12, 1)
	m.expect(0, "/map").respond(404, refusal(ErrUnknownMap, false, false))
	m.expect(0, "/map").respond(200, `{"zxid":10}`)
	last := m.expect(0, "/map")
	m.pass(time.Second)
	Equal(t, []any{router.Zxid(), router.Age()}, []any{8, time.Second})
	last.respond(200, `{"zxid":12}`)
	Receive(t, router.Changed())
	Equal(t, []any{router.Zxid(), router.Age()}, []any{12, "0s"})

	// A removed map does not come back.
	announce(15, 0)
	m.expect(0, "/map").respond(200, `{"zxid":12}`)
	m.expect(0, "/map").respond(404, refusal(ErrUnknownMap, false, false))
	Receive(t, router.Changed())
	m.pass(time.Minute)
	Equal(t, []any{router.Zxid(), router.Age(), m.State()}, []any{0, time.Minute, Active})
	events <- ":\n\n"
	Eventually(t, "the comment", func() bool { return router.Age() == 0 })
	events <- "event: end\ndata: " + refusal(ErrNoLeader, true, false) + "\n\n"
	Receive(t, m.watching)
	Equal(t, router.Age(), leaderlessNotice)
}

func TestAWatchHasAnAgeUntilItHasCaughtUp(t *testing.T) {
	m := newMock(t, 1)
	result := Async(func() (*Watch, error) { return m.Watch(background, "/a") })
	Receive(t, m.watching).respond(200, progress)
	watch, events := Must(result(t)), Receive(t, m.watching).stream(t)
	m.pass(time.Second)
	events <- "event: transaction\ndata: {\"zxid\":9,\"changes\":[{}]}\n\n"
	Receive(t, watch.Events())
	Equal(t, watch.Age(), time.Second)
	events <- progress
	Eventually(t, "the progress", func() bool { return watch.Age() == 0 })
}

func TestTheErrorOfAFirstConnectionNamesItsCause(t *testing.T) {
	for text, cause := range map[string]error{
		"serves no HTTP":           errors.New("remote error: tls: no application protocol"),
		"the client's certificate": errors.New("remote error: tls: unknown certificate authority"),
		"for another name":         &tls.CertificateVerificationError{Err: x509.HostnameError{Certificate: new(x509.Certificate)}},
		"not valid now":            &tls.CertificateVerificationError{Err: x509.CertificateInvalidError{Reason: x509.Expired}},
		"cannot be resolved":       new(net.DNSError),
		"that the server runs":     syscall.ECONNREFUSED,
	} {
		dial := func(context.Context, string, string) (net.Conn, error) { return nil, cause }
		config := newMock(t, 1).client.config
		config.DialContext = dial
		client := Must(New(config))
		ctx, cancel := context.WithCancel(background)
		client.after = func(time.Duration) <-chan time.Time { cancel(); return nil }
		_, err := client.NewSession(ctx)
		if Is(t, err, ErrNoServerReachable, cause); !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, expected %q", err, text)
		}
	}
}

func TestOverlappingOpeningsDoNotShareASession(t *testing.T) {
	bodies := make(chan string)
	silent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		deliver(r.Context(), bodies, string(body))
		<-r.Context().Done()
	}))
	defer silent.Close()
	client := Must(New(Config{Endpoints: []string{silent.URL}}))
	defer client.Close()
	go client.NewSession(background)
	if first := Receive(t, bodies); Receive(t, bodies) == first {
		t.Error("the copy has the same secret")
	}
}
