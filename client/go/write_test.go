package folkmoot

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestALostReplyIsRepeatedWithItsNumberAtAnotherServer(t *testing.T) {
	m := newMock(t, 2)
	result := m.set(background, "x")
	lost := m.expect(1, `"x"`)
	lost.drop()
	beat := Receive(t, m.beats)
	Equal(t, beat.server, 1-lost.server)
	m.renew(beat, "")
	for {
		// A repetition can have been quicker than the move.
		if again := m.expect(1, `"x"`); again.server == beat.server {
			again.reply(200, `{"version":4}`)
			break
		}
	}
	Equal(t, Must(result(t)).Version, 4)
}

func TestOnlyAReplyConsumesANumber(t *testing.T) {
	m := newMock(t, 1)
	m.answersBeats.Store(true)
	result := m.set(background, "malformed")
	m.expect(1, "malformed").respond(400, refusal("bad-request", false, false))
	_, err := result(t)
	Is(t, err, Code("bad-request"))

	result = m.set(background, "refused")
	m.expect(1, "refused").respond(429, refusal("too-many-requests", true, false))
	m.expect(1, "refused").respond(502, "a proxy's page")
	m.expect(1, "refused").reply(503, refusal("plugin-loading", true, false))
	_, err = result(t)
	Is(t, err, Code("plugin-loading"))
	Equal(t, errors.Is(err, ErrOutcomeUnknown), false)

	result = m.set(background, "next")
	m.expect(2, "next").reply(200, "{}")
	Must(result(t))
}

func TestAnUncertainWriteThatAnOlderServerLacksBlocksNoOther(t *testing.T) {
	m := newMock(t, 1)
	m.answersBeats.Store(true)
	result := m.set(background, "new")
	m.expect(1, "new").drop()
	m.expect(1, "new").respond(404, refusal(ErrNoRoute, false, false))
	m.expect(1, "waits").respond(409, refusal(ErrNumberReused, false, false))
	_, err := result(t)
	Is(t, err, ErrNoRoute, ErrOutcomeUnknown)

	result = m.set(background, "next")
	m.expect(2, "next").reply(200, "{}")
	Must(result(t))
}

func TestACancelledWriteKeepsItsNumberUntilItHasAReply(t *testing.T) {
	m := newMock(t, 1)
	m.answersBeats.Store(true)
	ctx, cancel := context.WithCancel(background)
	first := m.set(ctx, "first")
	sent := m.expect(1, "first")
	queued := m.set(ctx, "never")
	cancel()
	_, err := first(t)
	Is(t, err, context.Canceled, ErrOutcomeUnknown)
	_, err = queued(t)
	Is(t, err, context.Canceled, ErrNoAnswer)
	Equal(t, errors.Is(err, ErrOutcomeUnknown), false)

	second := m.set(background, "second")
	sent.drop()
	// This refusal does not show what has become of the first attempt.
	m.expect(1, "first").respond(401, refusal(ErrUnauthenticated, false, false))
	m.expect(1, "first").reply(200, `{"version":1}`)
	m.expect(2, "second").reply(200, `{"version":2}`)
	Equal(t, Must(second(t)).Version, 2)
}

func TestTheEndOfTheSessionEndsItsWritesAndGrants(t *testing.T) {
	m := newMock(t, 1)
	grant := m.grant(granted)
	result := m.set(background, "x")
	// A plugin can use any code.
	m.expect(2, "x").reply(409, refusal(ErrSessionEnded, false, false))
	result(t)
	Is(t, m.Err(), nil)

	result = m.set(background, "y")
	m.expect(3, "y").respond(410, refusal(ErrSessionEnded, false, true))
	_, err := result(t)
	Is(t, err, ErrSessionEnded, ErrOutcomeUnknown)
	Is(t, context.Cause(grant.Lease()), ErrSessionEnded)
	_, err = m.Set(background, "/a", nil)
	Is(t, err, ErrSessionEnded)
	Equal(t, errors.Is(err, ErrOutcomeUnknown), false)
	Equal(t, m.State(), Ended)
}

func TestAGrantThatOvertakesItsCancellationIsReleased(t *testing.T) {
	m := newMock(t, 1)
	ctx, cancel := context.WithCancel(background)
	result := m.acquire(ctx)
	m.expect(1, "acquire").reply(202, `{"wait":1}`)
	m.expect(0, "GET /v1/session/waits/1")
	cancel()
	_, err := result(t)
	Is(t, err, context.Canceled, ErrNoAnswer)

	// The plugin would give this request the same token, which the late release would then end.
	next := m.acquire(background)
	m.expect(2, "/waits/1/cancel").reply(200, `{"cancelled":false}`)
	m.expect(0, "GET /v1/session/waits/1").respond(200, granted, "Folkmoot-Wait-Ended", "true")
	m.expect(3, `"token":9},"operation":"release"`).reply(429, refusal("mount-throttled", true, false))
	m.expect(4, `"token":9},"operation":"release"`).reply(200, `{"reply":{}}`)
	var acknowledged string
	for number := 5; number <= 6; number++ {
		e := m.expect(number, "")
		if e.line == "POST /v1/session/acknowledge" {
			acknowledged = e.body
		}
		e.reply(200, granted)
	}
	Equal(t, acknowledged, `{"waits":[1]}`)
	Is(t, Must(next(t)).Err(), nil)
}

func TestAGrantInALateReplyIsReleased(t *testing.T) {
	m := newMock(t, 1)
	ctx, cancel := context.WithCancel(background)
	result := m.acquire(ctx)
	sent := m.expect(1, "acquire")
	cancel()
	result(t)
	sent.reply(200, granted)
	m.expect(2, "release")
}

func TestAReleaseIsRepeatedAfterABugOfTheLeader(t *testing.T) {
	m := newMock(t, 1)
	grant := m.grant(granted)
	released := make(chan error)
	go func() { released <- grant.Release(background) }()
	m.expect(2, "release").reply(500, refusal(ErrInternalError, false, false))
	m.expect(3, "release").reply(200, `{"reply":{}}`)
	Is(t, <-released, nil)
}

func TestAReleaseKeepsItsOutcomeUntilTheRecipeRefusesIt(t *testing.T) {
	for code, attempts := range map[Code]int{ErrBadArguments: 1, ErrPluginFault: outcomeFaultsMax} {
		m := newMock(t, 1)
		grant := m.grant(granted)
		released := make(chan error)
		go func() { released <- grant.ReleaseWith(background, 7) }()
		m.expect(2, `"outcome":7`).reply(429, refusal("mount-throttled", true, false))
		for attempt := range attempts {
			m.expect(3+attempt, `"outcome":7`).reply(409, refusal(code, false, false))
		}
		m.expect(3+attempts, `","token":9}`).reply(200, "{}")
		Is(t, <-released, code)
	}
}

func TestAnOutcomeThatCannotBeSentIsReportedAfterTheRelease(t *testing.T) {
	for _, outcome := range []any{"large", make(chan int)} {
		m := newMock(t, 1)
		grant := m.grant(granted)
		released := make(chan error)
		go func() { released <- grant.ReleaseWith(background, outcome) }()
		if outcome == "large" {
			m.expect(2, "large").respond(413, "<html>")
		}
		plain := m.expect(2, "release")
		Equal(t, strings.Contains(plain.body, outcomeKey), false)
		plain.reply(200, "{}")
		Equal(t, <-released != nil, true)
	}
}

func TestAReleaseIsSentWithAnEndedContext(t *testing.T) {
	m := newMock(t, 1)
	grant := m.grant(granted)
	ctx, cancel := context.WithCancel(background)
	cancel()
	Is(t, grant.Release(ctx), context.Canceled)
	Is(t, context.Cause(grant), ErrReleased)
	m.expect(2, "release").reply(200, "{}")
	Is(t, grant.Release(background), nil)
}

func TestAWatchResumesAfterItsLastIdAndAsksAllServersForLostEvents(t *testing.T) {
	m := newMock(t, 2)
	result := Async(func() (*Watch, error) { return m.Watch(background, "/a", WithSnapshot()) })
	answer := func(query string, status int, body string) int {
		t.Helper()
		e := Receive(t, m.watching)
		Equal(t, e.line, "GET /v1/watch/a?"+query)
		e.respond(status, body)
		return e.server
	}
	event := func(name, keys string) string { return "event: " + name + "\ndata: {" + keys + "}\n\n" }
	const snapshot = "snapshot=true&stat=true"
	answer(snapshot, 200, event("snapshot", `"zxid":4,"changes":[{"path":"/broken"}]`))
	answer(snapshot, 200, event("snapshot", `"zxid":5,"changes":[{"path":"/a"}]`)+":\n\n"+
		event("snapshot", `"zxid":5,"changes":[{"path":"/a/b"}],"last":true`)+
		event("progress", `"zxid":8`)+"event: transaction\ndata: {\"zxid\":9}\n")
	watch := Must(result(t))
	Equal(t, Receive(t, watch.Events()), Event{5, []Change{{Path: "/a"}, {Path: "/a/b"}}, true})
	answer("from=8", 410, refusal(ErrCompacted, false, false))
	answer("from=8", 200, event("transaction", `"zxid":9,"changes":[{"path":"/a","data_hex":"ff"}]`))
	Equal(t, Receive(t, watch.Events()), Event{9, []Change{{Path: "/a", Data: []byte{255}}}, false})
	one := answer("from=9", 410, refusal(ErrCompacted, false, false))
	Equal(t, answer("from=9", 410, refusal(ErrCompacted, false, false)), 1-one)
	Equal(t, Receive(t, watch.Events()), Event{})
	Is(t, watch.Err(), ErrCompacted)
	Equal(t, watch.Position(), 9)
	Is(t, m.Err(), nil)
}

func TestAnUncertainWriteOutlastsTheRefusalOfAProxy(t *testing.T) {
	m := newMock(t, 1)
	m.answersBeats.Store(true)
	result := m.acquire(background)
	m.expect(1, "acquire").drop()
	m.expect(1, "acquire").respond(404, "<html></html>")
	m.expect(1, "acquire").respond(413, "<html></html>")
	m.expect(1, "acquire").reply(200, granted)
	Equal(t, Must(result(t)).Token(), 9)
}

func TestAReleaseOutlastsTheRefusalOfAProxy(t *testing.T) {
	m := newMock(t, 1)
	grant := m.grant(granted)
	result := m.set(background, "x")
	m.expect(2, "x").respond(403, "<html>")
	_, err := result(t)
	Is(t, err, ErrBadReply)

	go grant.Release(background)
	m.expect(2, "release").respond(403, "<html>")
	m.expect(2, "release").respond(401, refusal(ErrUnauthenticated, false, false))
	m.expect(2, "release").reply(200, "{}")
	Is(t, grant.Release(background), nil)
}

func TestAWriteThatIsAlwaysRefusedEndsItsSessionWithoutAClose(t *testing.T) {
	m := newMock(t, 1)
	grant := m.grant(granted)
	result := m.set(background, "x")
	m.expect(2, "x").respond(429, "<html>")
	for _, step := range []time.Duration{m.timeout / 2, m.timeout / 2, m.timeout/2 - 1, 1} {
		sent := m.expect(2, "x")
		m.pass(step)
		m.renew(m.beat(), "")
		sent.respond(403, "<html>")
	}
	_, err := result(t)
	Is(t, err, ErrSessionEnded, ErrOutcomeUnknown, ErrBadReply)
	for _, text := range []string{"PUT /v1/nodes/a", "status 403"} {
		Equal(t, strings.Contains(fmt.Sprint(m.Err()), text), true)
	}
	Is(t, context.Cause(grant), ErrSessionEnded)
	Is(t, m.Close(), nil)
	Equal(t, m.isClosed.Load(), false)
}

func TestAWriteOutlastsAnOutageBehindAProxy(t *testing.T) {
	m := newMock(t, 1)
	result := m.set(background, "x")
	m.expect(1, "x").respond(502, "<html>")
	sent := m.expect(1, "x")
	m.pass(m.timeout)
	sent.respond(502, "<html>")
	m.expect(1, "x").reply(200, "{}")
	Must(result(t))
}
