package folkmoot

import (
	"net/http"
	"net/url"
	"testing"
	"time"
)

const progress = "event: progress\ndata: {\"zxid\":8}\n\n"

// pause returns the next pause of a queue, whose length must be in a range.
func (m *mock) pause(queue chan *pause, least, most time.Duration) *pause {
	m.t.Helper()
	p := Receive(m.t, queue)
	if p.length < least || p.length > most {
		m.t.Fatalf("got a pause of %v, expected %v to %v", p.length, least, most)
	}
	return p
}

func (m *mock) returnPause() *pause {
	m.t.Helper()
	return m.pause(m.longPauses, 2*m.timeout, 8*m.timeout)
}

// failOver breaks a heartbeat, and returns the server that answers the next one. It needs holdsPauses.
func (m *mock) failOver() int {
	m.t.Helper()
	m.beat().drop()
	Receive(m.t, m.pauses).end()
	beat := Receive(m.t, m.beats)
	m.renew(beat, "")
	return beat.server
}

// watch starts a watch, and returns its first request.
func (m *mock) watch() *exchange {
	Async(func() (*Watch, error) { return m.Watch(background, "/a") })
	return Receive(m.t, m.watching)
}

// resumed ends the pause of a stream, and returns its next request.
func (m *mock) resumed() *exchange {
	m.t.Helper()
	Receive(m.t, m.pauses).end()
	return Receive(m.t, m.watching)
}

func TestThePatienceOfHeartbeatsFollowsTheirLatency(t *testing.T) {
	m := newMock(t, 3)
	patiences := make(chan time.Duration, 1)
	m.heartbeats.Proxy = func(r *http.Request) (*url.URL, error) {
		deadline, _ := r.Context().Deadline()
		patiences <- time.Until(deadline)
		return nil, nil
	}
	// The least patience is 96 s here, and the most 288 s.
	for _, step := range []struct{ patience, latency time.Duration }{
		{96, 1}, {96, 70}, {140, 170}, {288, 1}, {170, 1}, {96, 1},
	} {
		beat := m.beat()
		expected := step.patience * time.Second
		if got := Receive(t, patiences); got > expected || got < expected-20*time.Second {
			t.Fatalf("got a patience of %v, expected %v", got, expected)
		}
		m.pass(step.latency * time.Second)
		m.renew(beat, "")
	}
	beat := m.beat()
	Receive(t, patiences)
	m.pass(400 * time.Second)
	m.renew(beat, "")
	// The next heartbeat is due already, and gets half of the remaining lease.
	if got := Receive(t, patiences); got > 250*time.Second || got < 230*time.Second {
		t.Fatalf("got a patience of %v, expected 250 s", got)
	}
}

func TestAWriterTriesEachSlowServerOnceAndThenMovesWithItsHeartbeats(t *testing.T) {
	m := newMock(t, 3)
	m.holdsPauses.Store(true)
	slow := refusal(ErrNoAnswer, true, false)
	// moves refuses an attempt, and requires a move before the repetition.
	moves := func(number int, refused string) {
		t.Helper()
		e := m.expect(number, "x")
		e.respond(503, refused)
		beat := Receive(t, m.beats)
		Equal(t, beat.server, (e.server+1)%3)
		m.renew(beat, "")
		Receive(t, m.pauses).end()
	}
	stays := func() {
		t.Helper()
		link := m.currentLink()
		m.expect(1, "x").respond(503, slow)
		p := Receive(t, m.pauses)
		Equal(t, []bool{link.isUrgent.Load(), link == m.currentLink()}, []bool{false, true})
		p.end()
	}
	result := m.set(background, "x")
	moves(1, slow)
	moves(1, slow)
	for range 10 {
		stays()
	}
	// Any other failure still moves the session immediately.
	moves(1, refusal(ErrNoLeader, true, false))
	stays()
	last := m.expect(1, "x")
	last.reply(200, "{}")
	Must(result(t))
	beat := m.beat()
	Equal(t, beat.server, (last.server+1)%3)
	m.renew(beat, "")

	// The reply has ended the overload.
	m.set(background, "x")
	moves(2, slow)
}

func TestAStreamThatBreaksAfterItsFirstEventBacksOff(t *testing.T) {
	m := newMock(t, 1)
	m.holdsPauses.Store(true)
	e := m.watch()
	for _, most := range []time.Duration{20, 40, 80, 160, 320, 500, 500} {
		e.respond(200, progress)
		m.pause(m.pauses, most*time.Millisecond/2, most*time.Millisecond).end()
		e = Receive(t, m.watching)
	}
	m.pass(streamSteady)
	e.respond(200, progress)
	m.pause(m.pauses, 0, 20*time.Millisecond)
}

func TestSnapshotsAfterCompactionsBackOff(t *testing.T) {
	m := newMock(t, 1)
	m.holdsPauses.Store(true)
	m.spawn(func() { m.mirror(m.ctx, "/a", "", func(Event) {}) })
	for _, most := range []time.Duration{20, 40, 80} {
		for range balancedAttempts - 1 {
			Receive(t, m.watching).respond(410, refusal(ErrCompacted, false, false))
			Receive(t, m.pauses).end()
		}
		Receive(t, m.watching).respond(410, refusal(ErrCompacted, false, false))
		m.pause(m.pauses, most*time.Millisecond/2, most*time.Millisecond).end()
	}
}

func TestLongPausesHaveJitter(t *testing.T) {
	differ := func(t *testing.T, m *mock, queue chan *pause, least time.Duration, fail func(attempt int)) {
		lengths := map[time.Duration]bool{}
		for attempt := range 5 {
			fail(attempt)
			p := m.pause(queue, least, 2*least)
			lengths[p.length] = true
			p.end()
		}
		Equal(t, len(lengths) > 1, true)
	}
	t.Run("release", func(t *testing.T) {
		m := newMock(t, 1)
		m.holdsPauses.Store(true)
		go m.grant(granted).Release(background)
		differ(t, m, m.pauses, bugPause, func(attempt int) {
			m.expect(2+attempt, "release").reply(500, refusal(ErrInternalError, false, false))
		})
	})
	t.Run("owner", func(t *testing.T) {
		m := newMock(t, 1)
		m.holdsPauses.Store(true)
		m.owner()
		differ(t, m, m.longPauses, m.timeout, func(int) {
			Receive(t, m.watching).respond(403, refusal(ErrAccessDenied, false, false))
		})
	})
}

func TestASessionReturnsOnlyToAHomeWithALeader(t *testing.T) {
	m := newMock(t, 3)
	m.holdsPauses.Store(true)
	check := func() *exchange {
		t.Helper()
		m.returnPause().end()
		e := m.expect(0, "GET /v1/nodes/")
		Equal(t, e.server, m.home)
		return e
	}
	beatsAt := func(beat *exchange, server int) {
		t.Helper()
		Equal(t, beat.server, server)
		m.renew(beat, "")
	}
	beatsAt(m.beat(), m.home)
	away := m.failOver()
	check().drop()
	check().respond(503, refusal(ErrNoLeader, true, false))
	third := check()
	beatsAt(m.beat(), away)
	third.respond(200, "{}")
	beatsAt(Receive(t, m.beats), m.home)
	beatsAt(m.beat(), m.home)

	m.failOver()
	check().respond(403, refusal(ErrAccessDenied, false, false))
	beatsAt(Receive(t, m.beats), m.home)
}

func TestAWatchThatFailsOverFirstReturnsWithItsSession(t *testing.T) {
	m := newMock(t, 3)
	m.holdsPauses.Store(true)
	m.watch().respond(200, progress)
	away := m.resumed().server
	// This pause is the watch's, and the next one the session's.
	m.returnPause()
	Equal(t, m.failOver(), away)
	m.returnPause().end()
	check := m.expect(0, "GET /v1/nodes/")
	// The arrival of the session has not interrupted the watch.
	Equal(t, len(m.pauses), 0)
	check.respond(200, "{}")
	m.renew(Receive(t, m.beats), "")
	e := m.resumed()
	Equal(t, []any{e.server, e.line}, []any{m.home, "GET /v1/watch/a?from=8"})
}

func TestAWatchReturnsToASessionThatHasNotMoved(t *testing.T) {
	m := newMock(t, 3)
	m.holdsPauses.Store(true)
	m.watch().respond(200, progress)
	Equal(t, m.resumed().server, (m.home+1)%3)
	m.returnPause().end()
	Equal(t, m.resumed().server, m.home)
}
