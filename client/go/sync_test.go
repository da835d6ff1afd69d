package folkmoot

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

const (
	WatchesPerSession = watchesPerSession
	ListedAlways      = listedAlways
)

func inLoop[T any](s *Session, look func(*syncLoop) T) T {
	l := s.mechanism.(*syncLoop)
	l.mu.Lock()
	defer l.mu.Unlock()
	return look(l)
}

// Wishes returns the number of a session's wishes.
func Wishes(s *Session) int { return inLoop(s, func(l *syncLoop) int { return len(l.wishes) }) }

// Waits returns the number of a session's wishes that wait.
func Waits(s *Session) int { return inLoop(s, func(l *syncLoop) int { return l.waiting.Len() }) }

// ListAllAfter sets the time until a session's requests list all wishes again.
func ListAllAfter(s *Session, pause time.Duration) {
	inLoop(s, func(l *syncLoop) bool { l.listAt = time.Now().Add(pause); return true })
	s.beatNow.raise()
}

// GrantTurns returns the number of the grants that a session holds, or still has to release.
func GrantTurns(s *Session) int {
	s.grantTurns.mu.Lock()
	defer s.grantTurns.mu.Unlock()
	return len(s.grantTurns.taken)
}

// PausedWatches returns the number of the watches that a session's requests leave out.
func PausedWatches(s *Session) int {
	return inLoop(s, func(l *syncLoop) (count int) {
		for _, it := range l.watches {
			if it.isPaused {
				count++
			}
		}
		return count
	})
}

// LeaveBehindItsBack ends a membership without the knowledge of its handle.
func LeaveBehindItsBack(m *Member) error {
	return m.group.session.write(background, request{method: "DELETE", path: m.group.memberRoute(m.id)}, nil).err.plain()
}

// offeringSync lets the mock's opening offer the loop, and answers the check of the route.
type offeringSync struct {
	http.RoundTripper
	// With isDown, no connection can be opened.
	isDown atomic.Bool
}

func (o *offeringSync) RoundTrip(r *http.Request) (*http.Response, error) {
	recorder := httptest.NewRecorder()
	switch {
	case r.URL.Path == "/v1/sessions":
		fmt.Fprint(recorder, `{"session":"7.secret","id":7,"timeout_ms":900000,"next_request":1,"sync":true,`+mockTerms+`}`)
	case r.ContentLength == int64(len(`{"wait_ms":0}`)):
		fmt.Fprint(recorder, "{"+mockTerms+"}")
	case o.isDown.Load():
		r = r.Clone(r.Context())
		r.URL.Scheme = "none"
		fallthrough
	default:
		return o.RoundTripper.RoundTrip(r)
	}
	return recorder.Result(), nil
}

// loopMock is a mock whose session uses the loop.
type loopMock struct {
	*mock
	network *offeringSync
}

func newLoopMock(t *testing.T, servers int, changes ...func(*Client)) loopMock {
	network := new(offeringSync)
	offer := func(c *Client) { network.RoundTripper, c.transport = c.transport, network }
	return loopMock{newMock(t, servers, append(changes, offer)...), network}
}

// sync returns the next request that contains all these texts. It leaves the earlier ones unanswered, so the loop
// must have superseded them.
func (m loopMock) sync(texts ...string) *exchange {
	m.t.Helper()
	for {
		e := Receive(m.t, m.others)
		if !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(e.body, text) }) {
			return e
		}
		if request := e.request(); request.Wait == 0 || request.hasVersions() {
			m.t.Fatalf("got %s, expected %q", e.body, texts)
		}
	}
}

type syncRequest struct {
	Answered uint64
	Wait     uint64 `json:"wait_ms"`
	Wishes   []struct{ ID, Version uint64 }
}

func (r syncRequest) hasVersions() bool {
	return slices.ContainsFunc(r.Wishes, func(w struct{ ID, Version uint64 }) bool { return w.Version > r.Answered })
}

func (e *exchange) request() (r syncRequest) {
	if err := json.Unmarshal([]byte(e.body), &r); err != nil {
		panic(e.line)
	}
	return r
}

// news answers a request with news about wishes, and waits until the session has applied that.
func (m loopMock) news(e *exchange, answered int, wishes ...string) {
	m.t.Helper()
	m.renew(e, fmt.Sprintf(`,"answered":%d,"wishes":[%s]`, answered, strings.Join(wishes, ",")))
}

func ended(id int, body string) string {
	return fmt.Sprintf(`{"id":%d,"state":"ended","forget":true,"status":200,"body":%s}`, id, body)
}

func held(id int) string {
	return fmt.Sprintf(`{"id":%d,"state":"held","mark":"held","status":200,"body":%s}`, id, granted)
}

func (m loopMock) grant() *Grant {
	result := m.acquire(background)
	m.news(m.sync("acquire"), 1, held(1))
	return Must(result(m.t))
}

func TestWritesShareARequestAndKeepTheirVersionsAtAnotherServer(t *testing.T) {
	m := newLoopMock(t, 2)
	first := m.set(background, "first")
	sent := m.sync("first")
	second, third := m.set(background, "second"), m.set(background, "second")
	Eventually(t, "three wishes", func() bool { return Wishes(m.Session) == 3 })
	m.news(sent, 1, ended(1, `{"version":1}`))
	Equal(t, Must(first(t)).Version, 1)

	lost := m.sync(`"answered":1`, `"id":2,"version":2`, `"id":3,"version":3`)
	lost.drop()
	again := m.sync(`"wait_ms":0`, `"id":2,"version":2`, `"id":3,"version":3`)
	Equal(t, again.server, 1-lost.server)
	m.news(again, 2, ended(2, `{"version":2}`))
	last := m.sync(`"answered":2`, `"id":3,"version":3`)
	Equal(t, len(last.request().Wishes), 1)
	m.news(last, 3, ended(3, `{"version":3}`))
	Equal(t, Must(second(t)).Version+Must(third(t)).Version, 5)
}

func TestTheResponseToASupersededRequestChangesNothing(t *testing.T) {
	m := newLoopMock(t, 1)
	grant := m.grant()
	late := m.sync(`"mark":"held"`)
	result := m.set(background, "x")
	next := m.sync(`"x"`)
	late.respond(200, `{`+mockTerms+`,"answered":2,"wishes":[{"id":1,"state":"lost"},`+ended(2, `{"version":1}`)+`]}`)
	m.news(next, 2, ended(2, `{"version":2}`))
	Equal(t, Must(result(t)).Version, 2)
	Is(t, grant.Err(), nil)
}

func TestTheLeaseOfTheLoopCountsFromBeforeItsRequest(t *testing.T) {
	m := newLoopMock(t, 1)
	grant := m.grant()
	e := m.sync(`"mark":"held"`)
	m.pass(100 * time.Second)
	m.news(e, 1)
	e = m.sync()
	m.pass(150 * time.Second)
	m.news(e, 1)
	Equal(t, fmt.Sprint(grant.TimeLeft()), "7m30s 12m21s")

	// A response without a lease leaves the deadlines.
	m.sync().respond(200, `{"lease_ms":0,"jeopardy_ms":0,"next_ms":180000,"answered":1,"wishes":[{"id":1,"state":"revoked"}]}`)
	Receive(t, grant.Done())
	Is(t, context.Cause(grant), ErrRevoked)
	Equal(t, m.State(), Active)
	m.pass(599 * time.Second)
	m.news(m.sync(), 1)
	Is(t, grant.Lease().Err(), nil)
	m.pass(time.Second)
	Is(t, context.Cause(grant.Lease()), ErrGrantLost)
}

func TestABusySessionAsksForItsLeaseWhenThatIsDue(t *testing.T) {
	m := newLoopMock(t, 1)
	result := m.set(background, "x")
	e := m.sync(`"x"`, `"wait_ms":500`)
	m.pass(180 * time.Second)
	e.respond(200, `{"lease_ms":0,"jeopardy_ms":0,"next_ms":0,"answered":0,"wishes":[]}`)
	m.news(m.sync(`"x"`, `"wait_ms":0`), 1, ended(1, "{}"))
	Must(result(t))
	m.sync(`"wait_ms":180000`)
}

func TestAGrantStaysInJeopardyAfterItsSessionRecovers(t *testing.T) {
	m := newLoopMock(t, 1)
	grant := m.grant()
	e := m.sync(`"mark":"held"`)
	m.pass(600 * time.Second)
	m.news(e, 1)
	m.news(m.sync(), 1)
	Equal(t, m.State(), Active)
	Is(t, context.Cause(grant), ErrJeopardy)
	m.pass(500 * time.Second)
	Is(t, grant.Lease().Err(), nil)
}

func TestAGrantCanBeRevokedOrLostBeforeItsCallerHasIt(t *testing.T) {
	for state, cause := range map[string]Code{"revoked": ErrRevoked, "lost": ErrGrantLost} {
		m := newLoopMock(t, 1)
		result := m.acquire(background)
		m.news(m.sync("acquire"), 1, strings.Replace(held(1), "held", state, 1))
		Is(t, context.Cause(Must(result(t))), cause)
	}
}

func TestAWriteThatNoServerHasCanFailWithoutAnUnknownOutcome(t *testing.T) {
	m := newLoopMock(t, 1)
	m.holdsPauses.Store(true)
	m.sync()
	m.network.isDown.Store(true)
	ctx, cancel := context.WithCancel(background)
	unsent := m.set(ctx, "never")
	pause := Receive(t, m.pauses)
	cancel()
	_, err := unsent(t)
	Is(t, err, ErrNoAnswer)
	Equal(t, errors.Is(err, ErrOutcomeUnknown), false)
	Eventually(t, "the end of the wish", func() bool { return Wishes(m.Session) == 0 })
	m.network.isDown.Store(false)
	pause.end()
	m.news(m.sync(`"wishes":[]`), 0)

	ctx, cancel = context.WithCancel(background)
	uncertain := m.set(ctx, "sent")
	m.sync(`"version":1`, "sent").drop()
	pause = Receive(t, m.pauses)
	queued := m.set(ctx, "never")
	Eventually(t, "two wishes", func() bool { return Wishes(m.Session) == 2 })
	pause.end()
	again := m.sync(`"version":1`, "sent")
	cancel()
	Is(t, second(uncertain(t)), ErrOutcomeUnknown)
	Is(t, second(queued(t)), ErrNoAnswer)
	m.requireBlockedReads()
	Equal(t, len(again.request().Wishes), 1)
}

func TestAReleaseThatNoServerHasGotIsSentAgain(t *testing.T) {
	m := newLoopMock(t, 1)
	grant := m.grant()
	m.sync(`"mark":"held"`)
	m.holdsPauses.Store(true)
	m.network.isDown.Store(true)
	released := Async(func() (bool, error) { return true, grant.Release(background) })
	pause := Receive(t, m.pauses)
	m.network.isDown.Store(false)
	pause.end()
	m.news(m.sync(`"wait_ms":0`), 1)
	m.news(m.sync(`"version":2,"wanted":false`), 2, ended(1, "{}"))
	Must(released(t))
}

func TestAnAbandonedHoldDoesNotReleaseTheGrantOfAnother(t *testing.T) {
	m := newLoopMock(t, 1)
	grant := m.grant()
	ctx, cancel := context.WithCancel(background)
	abandoned := Async(func() (*Grant, error) { return m.Hold(ctx, Locks, nil) })
	sent := m.sync(`"id":2,"version":2`)
	cancel()
	abandoned(t)
	Eventually(t, "the end of the wish", func() bool { return inLoop(m.Session, func(l *syncLoop) bool { return l.wishes[2].isUnwanted }) })
	sent.drop()
	m.news(m.sync(`"version":2,"wanted":false`), 2, `{"id":2,"state":"ending","again":true,"status":200,"body":`+granted+`}`)
	m.news(m.sync(`"release":null},"id":2,"version":3`), 3, `{"id":2,"state":"ended","forget":true}`)

	// A reentrant lock has counted both replies.
	released := Async(func() (bool, error) { return true, grant.Release(background) })
	m.news(m.sync(`"version":4,"wanted":false`), 4, ended(1, "{}"))
	m.news(m.sync(`"version":5`, `"operation":"release"`), 5, ended(3, "{}"))
	Must(released(t))
}

func TestItemsThatTheServerCannotReturnAreReleased(t *testing.T) {
	m := newLoopMock(t, 1)
	taken := Async(func() (*Delivery, error) { return NewQueue(m.Session, Queues, "q").Take(background) })
	m.news(m.sync(`"release":"return"`), 1, `{"id":1,"state":"waiting","status":202,"body":{"wait":1}}`)
	closed := Async(func() (bool, error) { return true, m.Close() })
	Is(t, second(taken(t)), ErrSessionEnded)
	const items = `{"reply":{"deliveries":[{"token":8,"guard":"a"}]}}`
	m.news(m.sync(`"version":2,"wanted":false`), 2, `{"id":1,"state":"ending","again":true,"status":200,"body":`+items+`}`)
	unknown := func(id int) string {
		return fmt.Sprintf(`{"id":%d,"state":"ended","forget":true,"status":409,"body":%s}`, id, refusal(ErrUnknownOperation, false, false))
	}
	m.news(m.sync(`"version":3`, `"release":"return"`), 3, unknown(1))
	m.news(m.sync(`"version":4`, `"operation":"return"`), 4, unknown(2))
	m.news(m.sync(`"version":5`, `"operation":"release"`), 5, ended(3, "{}"))
	Must(closed(t))
}

func TestAVersionThatIsAlwaysRefusedEndsItsSessionWithoutAClose(t *testing.T) {
	m := newLoopMock(t, 1)
	go m.grant().Release(background)
	m.sync(`"wanted":false`).respond(403, "<html>")
	e := m.sync(`"wanted":false`)
	Is(t, m.Err(), nil)
	m.pass(m.timeout)
	e.respond(404, "<html>")
	Receive(t, m.Done())
	Is(t, m.Err(), ErrSessionEnded, ErrBadReply)
	Is(t, m.Close(), nil)
	Equal(t, m.isClosed.Load(), false)
}

func TestAnUncertainWriteThatAProxyRefusesGetsItsTrueResult(t *testing.T) {
	cancelled := `{"id":1,"state":"ended","forget":true,"status":409,"body":` + refusal(ErrWaitCancelled, false, false) + `}`
	for news, expected := range map[string]error{ended(1, "{}"): nil, cancelled: ErrTooLarge} {
		m := newLoopMock(t, 1)
		result := m.set(background, "x")
		m.sync(`"x"`).drop()
		m.sync(`"x"`).respond(413, "<html>")
		m.news(m.sync(`"version":1,"wanted":false,"write":{}`), 1, news)
		Is(t, second(result(t)), expected)
	}
}

func TestAWriteThatAResponseLeavesUnansweredGetsItsTrueResultAfterARefusal(t *testing.T) {
	cancelled := `{"id":1,"state":"ended","forget":true,"status":409,"body":` + refusal(ErrWaitCancelled, false, false) + `}`
	for news, expected := range map[string]error{ended(1, "{}"): nil, cancelled: ErrUnauthenticated} {
		m := newLoopMock(t, 1)
		result := m.set(background, "x")
		m.news(m.sync(`"x"`), 0)
		m.sync(`"x"`).respond(401, refusal(ErrUnauthenticated, false, false))
		m.news(m.sync(`"version":1,"wanted":false,"write":{}`), 1, news)
		Is(t, second(result(t)), expected)
	}
}

func TestAHeartbeatKeepsTheLeaseWhileTheLoopIsLimited(t *testing.T) {
	m := newLoopMock(t, 1)
	e := m.sync()
	m.pass(500 * time.Second)
	e.respond(429, refusal("too-many-requests", true, false))
	m.renew(Receive(t, m.beats), "")
	m.pass(500 * time.Second)
	Equal(t, m.State(), Active)
}

func TestAnOwnerAppliesDifferences(t *testing.T) {
	m, events := newLoopMock(t, 1), new(log)
	joined := Async(func() (*Member, error) { return NewGroup(m.Session, "g").Join(background, "w", MemberSpec{}) })
	m.news(m.sync(`"member":"w"`), 1, `{"id":1,"state":"waiting","status":200,"body":{"zxid":6}}`)
	m.news(m.sync(`"member":"w"`), 1, `{"id":1,"state":"held","incarnation":5}`)
	member := Must(joined(t))
	Equal(t, member.Incarnation(), 5)
	list := func(answered int, keys string) {
		t.Helper()
		m.news(m.sync(`"partitions":true`), answered, `{"id":1,"state":"held","partitions":{"layout":2`+keys+`}}`)
	}
	proceed := make(chan struct{})
	result := Async(func() (*Owner, error) {
		return member.Own(background, Handler{
			Serve: func(p *Partition) { events.add("serve", p.ID); <-p.Done(); <-proceed },
			Split: func(id PartitionID, _ Keys, parts map[PartitionID]Keys) { events.add("split", id, len(parts)) },
		})
	})
	list(1, `,"complete":true,"changed":[`+span(1, 0, 9, owning)+","+span(2, 10, 19, `,"state":"follow"`)+"]")
	o := Must(result(t))
	events.await(t, "serve 1")
	list(1, `,"removed":[2],"changed":[`+span(3, 10, 14, owning)+","+span(4, 15, 19, `,"state":"follow"`)+"]")
	Eventually(t, "the split", func() bool { return o.Partition(3) != nil })
	moving, staying := o.Partition(1), o.Partition(3)

	// An empty difference extends all leases, and news without one extends none.
	for _, extends := range []bool{true, false} {
		e := m.sync()
		m.pass(100 * time.Second)
		m.news(e, 1)
		if extends {
			list(1, "")
		}
	}
	Equal(t, fmt.Sprint(moving.TimeLeft()), "8m20s 13m11s")
	list(1, `,"changed":[`+span(1, 0, 9, `,"state":"release","token":9,"move":11`)+"]")
	Equal(t, []string{fmt.Sprint(moving.TimeLeft()), fmt.Sprint(staying.TimeLeft())}, []string{"0s 13m11s", "10m0s 14m51s"})
	close(proceed)
	m.news(m.sync(`"released":[{"move":11,"partition":1,"token":9}]`), 2, ended(2, "{}"), `{"id":1,"state":"lost"}`)
	Is(t, context.Cause(staying.Lease()), ErrMemberLeft)
	m.sync(`"version":3,"wanted":false`)
}

func TestACacheOfTheLoopAgesWhileItIsBehindOrCutOff(t *testing.T) {
	m := newLoopMock(t, 1, func(c *Client) { c.eventQuiet = time.Minute })
	starting := Async(func() (*Discovery, error) { return NewGroup(m.Session, "g").Discover(background) })
	answer := func(e *exchange, keys string) { m.renew(e, `,"watches":[{"id":1,`+keys+`}]`) }
	const member = `{"path":"/folkmoot/groups/g/members/%s","change":"%s","data":"{}"}`
	answer(m.sync(`"snapshot":true`), `"mark":"1","behind":true,"snapshot":{"first":true,"changes":[`+fmt.Sprintf(member, "a", "is")+`]}`)
	answer(m.sync(`"mark":"1"`), `"mark":"2","zxid":5,"snapshot":{"last":true,"changes":[`+fmt.Sprintf(member, "a", "deleted")+","+fmt.Sprintf(member, "b", "is")+`]}`)
	copied := Must(starting(t))
	Equal(t, []any{len(copied.Members()), copied.Members()[0].ID, copied.Zxid()}, []any{1, "b", 5})

	e := m.sync(`"mark":"2"`)
	m.pass(time.Second)
	Equal(t, copied.Age(), "0s")
	answer(e, `"mark":"3","zxid":6,"behind":true,"transactions":[{"zxid":6,"changes":[`+fmt.Sprintf(member, "c", "created")+`]}]`)
	Receive(t, copied.Changed())
	Equal(t, copied.Age(), "1s")
	answer(m.sync(`"mark":"3"`), `"mark":"4","zxid":7`)
	Eventually(t, "a current copy", func() bool { return copied.Age() == 0 })
	e = m.sync(`"mark":"4"`)
	m.pass(time.Second)
	e.drop()
	Eventually(t, "an old copy", func() bool { return copied.Age() == time.Second })
}

func TestAWatchOfTheLoopAsksAllServersForLostEventsAndGetsNoSecondSnapshot(t *testing.T) {
	for _, news := range []string{`"error":{"code":"compacted"}`, `"zxid":9,"snapshot":{"first":true,"last":true}`} {
		m := newLoopMock(t, 2)
		starting := Async(func() (*Watch, error) { return m.Watch(background, "/a", WithSnapshot()) })
		m.renew(m.sync(`"snapshot":true`), `,"watches":[{"id":1,"mark":"1","zxid":5,"snapshot":{"first":true,"last":true}}]`)
		watch := Must(starting(t))
		Equal(t, Receive(t, watch.Events()), Event{Zxid: 5, IsSnapshot: true})
		m.renew(m.sync(`"mark":"1"`), `,"watches":[{"id":1,`+news+`}]`)
		for range 2 {
			e := Receive(t, m.watching)
			Equal(t, e.line, "GET /v1/watch/a?from=5")
			e.respond(410, refusal(ErrCompacted, false, false))
		}
		Equal(t, Receive(t, watch.Events()), Event{})
		Is(t, watch.Err(), ErrCompacted)
	}
}

// largeValue fills more than half of a request, so that every other request omits its write.
var largeValue = strings.Repeat("x", requestBytesMax*2/3)

func TestASessionLeavesAServerThatExtendsItsLeaseButAnswersNoWrite(t *testing.T) {
	for _, value := range []string{"x", largeValue} {
		m := newLoopMock(t, 2)
		result := m.set(background, value)
		e := m.sync(`"version":1`)
		hanging := e.server
		for began := m.client.now(); e.server == hanging; e = m.sync() {
			if began.until(m.client.now()) > m.timeout {
				t.Fatalf("a write of %d bytes has stayed at its server", len(value))
			}
			m.pass(m.timeout / 20)
			m.news(e, 0)
		}
		if !e.request().hasVersions() {
			m.news(e, 0)
			e = m.sync(`"version":1`)
		}
		m.news(e, 1, ended(1, "{}"))
		Must(result(t))
	}
}

func TestThePausesGrowWhileOnlyTheRequestsWithALargeWriteFail(t *testing.T) {
	m := newLoopMock(t, 1)
	m.holdsPauses.Store(true)
	m.set(background, largeValue)
	var longest time.Duration
	for range 20 {
		m.sync(`"version":1`).respond(502, "<html>")
		pause := Receive(t, m.pauses)
		longest = max(longest, pause.length)
		pause.end()
		m.news(m.sync(`"wishes":[]`), 0)
	}
	Equal(t, longest >= retryPause/2, true)
}

func TestASessionWithoutWritesEndsIfOnlyItsLoopIsRefused(t *testing.T) {
	m := newLoopMock(t, 1)
	waiting := m.acquire(background)
	m.news(m.sync("acquire"), 1, `{"id":1,"state":"waiting","mark":"waits","status":202,"body":{"wait":1}}`)
	m.sync("waits").respond(404, "<html>")
	e := m.sync("waits")
	m.pass(m.timeout)

	// A balancer without servers can refuse all paths, and the session outlives that outage.
	e.respond(404, "<html>")
	m.expect(0, "GET /v1/nodes/").respond(404, "<html>")
	e = m.sync("waits")
	Is(t, m.Err(), nil)

	e.respond(404, "<html>")
	m.expect(0, "GET /v1/nodes/").respond(200, "{}")
	Is(t, second(waiting(t)), ErrSessionEnded)
	Is(t, m.Err(), ErrSessionEnded, ErrBadReply)
}
