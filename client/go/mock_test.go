package folkmoot

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Patience limits each condition for which a test waits.
const Patience = time.Minute

var background = context.Background()

// Eventually waits for a condition.
func Eventually(t *testing.T, what string, isTrue func() bool) {
	t.Helper()
	for deadline := time.Now().Add(Patience); !isTrue(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// Receive waits for a value of a channel, or for its end.
func Receive[T any](t *testing.T, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(Patience):
		t.Fatal("timed out waiting for a channel")
	}
	return value
}

// Is requires that an error matches all targets. nil requires success.
func Is(t *testing.T, err error, targets ...error) {
	t.Helper()
	for _, target := range targets {
		if !errors.Is(err, target) {
			t.Fatalf("got the error %v, expected %v", err, target)
		}
	}
}

// Equal compares the printed forms.
func Equal(t *testing.T, got, expected any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(expected) {
		t.Fatalf("got %v, expected %v", got, expected)
	}
}

// Must returns the result of a call that has succeeded.
func Must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// Async runs a call in the background.
func Async[T any](call func() (T, error)) func(*testing.T) (T, error) {
	var value T
	done := make(chan error, 1)
	go func() {
		var err error
		value, err = call()
		done <- err
	}()
	return func(t *testing.T) (T, error) {
		t.Helper()
		err := Receive(t, done)
		return value, err
	}
}

// ShortenLongPauses lets the sessions of a client return to their homes quickly.
func ShortenLongPauses(client *Client) {
	client.after = func(length time.Duration) <-chan time.Time { return time.After(min(length, retryPause)) }
}

// Home returns the index of a session's home.
func Home(s *Session) int64 { return int64(s.home) }

// mock is a cluster whose every answer the test gives. The clock of its session moves only on demand.
// The session has a timeout of 900 s, so that it sends a heartbeat only when it is asked to.
type mock struct {
	*Session
	t                       *testing.T
	monotonic, wall         atomic.Int64
	others, beats, watching chan *exchange
	probes                  chan *exchange
	// answersBeats lets heartbeats succeed without the test.
	answersBeats atomic.Bool
	// isClosed is true once a close has arrived.
	isClosed atomic.Bool
	// With holdsPauses, each pause appears in pauses, or in longPauses from one timeout on.
	holdsPauses        atomic.Bool
	pauses, longPauses chan *pause
}

// pause is a timer that only the test ends.
type pause struct {
	length time.Duration
	over   chan time.Time
}

func (p *pause) end() { close(p.over) }

func (m *mock) after(length time.Duration) <-chan time.Time {
	if !m.holdsPauses.Load() {
		return time.After(length)
	}
	p := &pause{length, make(chan time.Time)}
	if length < m.timeout {
		m.pauses <- p
	} else {
		m.longPauses <- p
	}
	return p.over
}

const mockTerms = `"lease_ms":891000,"jeopardy_ms":600000,"next_ms":180000`

// exchange is a request that waits for its answer.
type exchange struct {
	server       int
	line, body   string
	number, peer string
	header       http.Header
	answer       chan func(http.ResponseWriter)
}

func newMock(t *testing.T, servers int, changes ...func(*Client)) *mock {
	m := &mock{t: t, others: make(chan *exchange), beats: make(chan *exchange), watching: make(chan *exchange)}
	m.pauses, m.longPauses = make(chan *pause, 100), make(chan *pause, 100)
	m.probes = make(chan *exchange)
	var config Config
	for server := range servers {
		listener := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { m.serve(server, w, r) }))
		t.Cleanup(listener.Close)
		config.Endpoints = append(config.Endpoints, listener.URL)
	}
	config.RequestTimeout, config.ConnectTimeout = Patience, Patience
	client := Must(New(config))
	client.now = func() instant { return instant{time.Duration(m.monotonic.Load()), time.Duration(m.wall.Load())} }
	client.after, client.leastCopyPause, client.eventQuiet = m.after, time.Hour, time.Hour
	for _, change := range changes {
		change(client)
	}
	m.Session = Must(client.NewSession(background))
	t.Cleanup(func() { m.CloseNow() })
	return m
}

func (m *mock) serve(server int, w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	queue := m.others
	switch path := r.URL.Path; {
	case path == "/v1/sessions":
		fmt.Fprint(w, `{"session":"7.secret","id":7,"timeout_ms":900000,"next_request":1,`+mockTerms+`}`)
		return
	case path == "/v1/session":
		m.isClosed.Store(true)
		return
	case path == "/v1/session/heartbeat" && m.answersBeats.Load():
		fmt.Fprint(w, "{"+mockTerms+"}")
		return
	case path == "/v1/session/heartbeat":
		queue = m.beats
	case r.Method == "HEAD":
		queue = m.probes
	case strings.HasPrefix(path, "/v1/watch") || strings.HasSuffix(path, "/events"):
		queue = m.watching
	}
	e := &exchange{
		server, r.Method + " " + r.URL.RequestURI(), string(body), r.Header.Get("Folkmoot-Request"), r.RemoteAddr,
		r.Header, make(chan func(http.ResponseWriter), 1),
	}
	if deliver(r.Context(), queue, e) {
		select {
		case answer := <-e.answer:
			answer(w)
		case <-r.Context().Done():
		}
	}
}

func (m *mock) pass(d time.Duration) {
	m.monotonic.Add(int64(d))
	m.wall.Add(int64(d))
}

// expect returns the next request, which must have this number, and contain the text in its line or body.
func (m *mock) expect(number int, text string) *exchange {
	m.t.Helper()
	e := Receive(m.t, m.others)
	if got, _ := strconv.Atoi(e.number); got != number || !strings.Contains(e.line+" "+e.body, text) {
		m.t.Fatalf("got request %q: %s %s, expected %d: %s", e.number, e.line, e.body, number, text)
	}
	return e
}

// beat returns a heartbeat that is sent now.
func (m *mock) beat() *exchange {
	m.t.Helper()
	m.beatNow.raise()
	return Receive(m.t, m.beats)
}

// renew answers a heartbeat with further keys, and waits until the session has applied that.
func (m *mock) renew(beat *exchange, keys string) {
	m.t.Helper()
	m.mu.Lock()
	renewed := m.renewed
	m.mu.Unlock()
	beat.respond(200, "{"+mockTerms+keys+"}")
	Receive(m.t, renewed)
}

func (e *exchange) respond(status int, body string, header ...string) {
	e.answer <- func(w http.ResponseWriter) {
		if len(header) > 0 {
			w.Header().Set(header[0], header[1])
		}
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}
}

// reply consumes the request's number.
func (e *exchange) reply(status int, body string) {
	e.respond(status, body, "Folkmoot-Next-Request", strconv.Itoa(Must(strconv.Atoi(e.number))+1))
}

func (e *exchange) drop() { e.answer <- func(http.ResponseWriter) { panic(http.ErrAbortHandler) } }

func refusal(code Code, retryable, outcomeUnknown bool) string {
	return string(Must(json.Marshal(object{"error": Error{Code: code, Retryable: retryable, OutcomeUnknown: outcomeUnknown}})))
}

const granted = `{"reply":{"token":9,"guard":"holders/a"}}`

func (m *mock) set(ctx context.Context, data string) func(*testing.T) (Result, error) {
	return Async(func() (Result, error) { return m.Set(ctx, "/a", []byte(data)) })
}

func (m *mock) acquire(ctx context.Context) func(*testing.T) (*Grant, error) {
	return Async(func() (*Grant, error) { return NewLock(m.Session, Locks, "a").Acquire(ctx) })
}

func (m *mock) grant(reply string) *Grant {
	result := m.acquire(background)
	m.expect(1, "acquire").reply(200, reply)
	return Must(result(m.t))
}

// log collects texts of several goroutines.
type log struct {
	mu    sync.Mutex
	lines []string
}

func (l *log) add(parts ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, strings.TrimSpace(fmt.Sprintln(parts...)))
}

func (l *log) await(t *testing.T, expected ...string) {
	t.Helper()
	var got []string
	Eventually(t, fmt.Sprint(expected), func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		if len(l.lines) < len(expected) {
			return false
		}
		got, l.lines = l.lines, nil
		return true
	})
	Equal(t, got, expected)
}
