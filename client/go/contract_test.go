package folkmoot

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"
)

// brief returns a context for a call that must not complete.
func brief(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(background, 50*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

func (m *mock) get(opts ...Option) func(*testing.T) (Node, error) {
	return Async(func() (Node, error) { return m.Get(background, "/a", opts...) })
}

func (m *mock) requireBlockedReads() {
	m.t.Helper()
	_, err := m.Get(brief(m.t), "/a")
	Is(m.t, err, ErrNoAnswer, context.DeadlineExceeded)
	Equal(m.t, strings.Contains(err.Error(), errUnsettled.Message), true)
}

func TestAReadWaitsForAWriteWithAnUnknownOutcome(t *testing.T) {
	m := newMock(t, 1)
	ctx, cancel := context.WithCancel(background)
	written := m.set(ctx, "x")
	sent := m.expect(1, "x")
	cancel()
	written(t)
	read := m.get()
	m.requireBlockedReads()
	m.get(WithStale())
	m.expect(0, "stale").respond(200, "{}")
	sent.reply(200, "{}")
	m.expect(0, "GET").respond(200, "{}")
	Must(read(t))
}

func TestAReadWaitsOnlyForTheFirstReplyToARelease(t *testing.T) {
	m := newMock(t, 1)
	m.holdsPauses.Store(true)
	Is(t, m.grant(granted).Release(brief(t)), ErrOutcomeUnknown)
	m.requireBlockedReads()
	m.expect(2, "release").reply(409, refusal(ErrPluginFault, false, false))
	m.get()
	m.expect(0, "GET")
}

func TestAReleaseOutlastsAContextDerivedFromItsGrant(t *testing.T) {
	m := newMock(t, 1)
	grant := m.grant(granted)
	ctx, cancel := context.WithTimeout(grant, Patience)
	defer cancel()
	released := Async(func() (bool, error) { return true, grant.Release(ctx) })
	m.expect(2, "release").reply(200, "{}")
	Must(released(t))
}

func TestACloseFollowsHandlersAndHolders(t *testing.T) {
	m := newMock(t, 1)
	grant := m.grant(granted)
	_, held, events, proceed := m.owner()
	stopped := grant.Done()
	closed := Async(func() (bool, error) { return true, m.client.Close() })
	flush := func(number int, lease context.Context) {
		result := m.set(lease, "flush")
		m.expect(number, "flush").reply(200, "{}")
		Must(result(t))
	}
	events.await(t, "session-ended")
	flush(2, held.Lease())
	proceed <- struct{}{}
	Receive(t, stopped)
	flush(3, grant.Lease())
	released := Async(func() (bool, error) { return true, grant.Release(background) })
	m.expect(4, "release").reply(200, "{}")
	Must(released(t))
	Must(closed(t))
}

func TestACloseWaitsForAHolderOnlyUntilItsLeaseEnds(t *testing.T) {
	m := newMock(t, 1)
	stopped := m.grant(granted).Done()
	closed := Async(func() (bool, error) { return true, m.Close() })
	Receive(t, stopped)
	m.pass(890 * time.Second)
	m.renew(m.beat(), "")
	Is(t, m.Err(), nil)
	m.pass(time.Second)
	Must(closed(t))
}

func TestAGrantHasOneHolderInItsSession(t *testing.T) {
	m := newMock(t, 1)
	hold := func(ctx context.Context) func(*testing.T) (*Grant, error) {
		return Async(func() (*Grant, error) { return m.Hold(ctx, Locks, nil) })
	}
	first := hold(background)
	m.expect(1, "acquire").reply(200, granted)
	grant := Must(first(t))

	// This caller gives up, which must not release the grant of the first.
	ctx, cancel := context.WithCancel(background)
	abandoned := hold(ctx)
	sent := m.expect(2, "acquire")
	cancel()
	abandoned(t)
	sent.reply(200, granted)

	waiting := m.acquire(background)
	m.expect(3, "acquire").reply(200, granted)
	refused := hold(background)
	m.expect(4, "acquire").reply(200, granted)
	Receive(t, m.others).respond(200, `{"data":"","stat":{"czxid":9,"version":0}}`)
	_, err := refused(t)
	Is(t, err, ErrHeld)
	go grant.Release(background)
	m.expect(5, "release").reply(200, "{}")
	m.expect(6, "release").reply(409, refusal(ErrNotHolder, false, false))
	m.expect(7, "acquire").reply(200, strings.Replace(granted, "9", "12", 1))
	Equal(t, Must(waiting(t)).Token(), 12)
}

func TestAnUnseenDeliveryIsReturnedBeforeAClose(t *testing.T) {
	m := newMock(t, 1)
	m.client.config.SessionTimeout = m.timeout
	taken := Async(func() (*Delivery, error) { return NewQueue(m.Session, Queues, "q").Take(background) })
	sent := m.expect(1, "take")
	closed := Async(func() (bool, error) { return true, m.Close() })
	_, err := taken(t)
	Is(t, err, ErrSessionEnded)
	sent.reply(200, `{"reply":{"deliveries":[{"token":8},{"token":9}]}}`)
	m.expect(2, `8},"operation":"return"`).reply(200, "{}")
	m.expect(3, `9},"operation":"return"`).reply(409, refusal(ErrUnknownOperation, false, false))
	m.expect(4, `9},"operation":"release"`).reply(200, "{}")
	Must(closed(t))
}

func TestAHandlerThatFailsIsTriedAgainAndThenDeclines(t *testing.T) {
	m := newMock(t, 1)
	m.holdsPauses.Store(true)
	member := &Member{group: NewGroup(m.Session, "g"), id: "w", incarnation: 5}
	m.members[membership{"g", "w"}] = member
	result := Async(func() (*Owner, error) {
		return member.Own(background, Handler{TryServe: func(*Partition) error { return errors.New("no database") }})
	})
	m.renew(Receive(t, m.beats), listing(`"own","token":9`))
	o := Must(result(t))
	for _, least := range []time.Duration{50 * time.Millisecond, 100 * time.Millisecond} {
		pause := m.pause(m.pauses, least, 2*least)
		Equal(t, []int{len(o.Owned()), len(o.dueDeclines())}, []int{0, 0})
		pause.end()
	}
	m.expect(1, `{"partition":3,"kind":"unserved"}`).reply(200, "{}")
	again := m.expect(2, "unserved")
	// The move ends the third pause.
	m.renew(m.beat(), listing(`"release","token":9,"move":11`))
	again.reply(200, "{}")
	m.expect(3, "released")
}

func TestOnlyTheOldestWaitsKeepAConnection(t *testing.T) {
	m := newMock(t, 1)
	var polls []*exchange
	for i := range pollsAtOnce + 1 {
		m.spawn(func() { m.poll(m.ctx, fmt.Sprint("/waits/", i), false) })
		polls = append(polls, m.expect(0, "/waits/"))
		Equal(t, strings.HasSuffix(polls[i].line, "wait_ms=0"), i == pollsAtOnce)
	}
	m.waits.mu.Lock()
	last := m.waits.places[pollsAtOnce]
	m.waits.mu.Unlock()
	polls[0].respond(200, "{}", "Folkmoot-Wait-Ended", "true")
	Receive(t, last)
	polls[pollsAtOnce].respond(202, "{}")
	m.expect(0, "wait_ms=20000")
}

func TestALatePollGetsNoGrantThatAnotherCallerHasReleased(t *testing.T) {
	for code, status := range map[Code]int{ErrNoNode: 404, ErrAccessDenied: 403} {
		t.Run(string(code), func(t *testing.T) {
			m := newMock(t, 1)
			hold := func() (*Grant, error) { return m.Hold(background, Locks, nil) }
			first := Async(hold)
			m.expect(1, "acquire").reply(202, `{"wait":1}`)
			late := m.expect(0, "/waits/1")
			second := Async(hold)
			m.expect(2, "acquire").reply(200, granted)
			grant := Must(second(t))
			released := Async(func() (bool, error) { return true, grant.Release(background) })
			m.expect(3, "release").reply(200, "{}")
			Must(released(t))

			late.respond(200, granted, "Folkmoot-Wait-Ended", "true")
			answers := map[string]func(*exchange){
				"/holders/a":  func(e *exchange) { e.respond(status, refusal(code, false, false)) },
				"acknowledge": func(e *exchange) { e.reply(200, "{}") },
				`"token":9`:   func(e *exchange) { e.reply(409, refusal(ErrNotHolder, false, false)) },
				"acquire":     func(e *exchange) { e.reply(200, `{"reply":{"token":12,"guard":"holders/a"}}`) },
			}
			for len(answers) > 0 {
				e := Receive(t, m.others)
				for text, answer := range answers {
					if strings.Contains(e.line+e.body, text) {
						answer(e)
						delete(answers, text)
					}
				}
			}
			Equal(t, Must(first(t)).Token(), 12)
		})
	}
}

func TestAParticipantEntersOnceWhateverElseItsSessionReleases(t *testing.T) {
	m := newMock(t, 1)
	entered := Async(func() (*Participant, error) { return NewBarrier(m.Session, Barriers, "b").Enter(background, 2) })
	m.expect(1, "enter").reply(202, `{"wait":1}`)
	poll := m.expect(0, "/waits/1")
	locked := Async(func() (*Grant, error) { return m.Hold(background, Locks, nil) })
	m.expect(2, "acquire").reply(200, granted)
	grant := Must(locked(t))
	released := Async(func() (bool, error) { return true, grant.Release(background) })
	m.expect(3, "release").reply(200, "{}")
	Must(released(t))

	// The token is that of the arrival, and so below the lock's. No read follows, because it could fail.
	poll.respond(200, `{"reply":{"token":5,"guard":"members/b"}}`, "Folkmoot-Wait-Ended", "true")
	m.expect(4, "acknowledge").reply(200, "{}")
	Equal(t, Must(entered(t)).Token(), 5)
}

func TestManyReadsShareFewConnections(t *testing.T) {
	m := newMock(t, 1)
	var open *exchange
	for range readsAtOnce {
		m.get()
		open = m.expect(0, "GET")
	}
	m.get()
	m.Get(brief(t), "/never")
	open.respond(200, "{}")
	Equal(t, m.expect(0, "GET /v1/nodes/a").peer, open.peer)
}

func TestAHandlerWithoutAPartitionCanLeave(t *testing.T) {
	m := newMock(t, 1)
	member := &Member{group: NewGroup(m.Session, "g"), id: "w", incarnation: 5}
	m.members[membership{"g", "w"}] = member
	left := make(chan error, 1)
	go member.Own(background, Handler{Follow: func(PartitionID, Keys) { left <- member.Leave(background) }})
	m.renew(Receive(t, m.beats), listing(`"follow"`))
	m.expect(1, "DELETE").reply(200, "{}")
	Is(t, Receive(t, left), nil)
}

func TestACloseReturnsLateItemsWhileItsLeaseLasts(t *testing.T) {
	m := newMock(t, 1)
	// Only the lease, by the mock's clock, may limit the close.
	m.client.config.SessionTimeout = 0
	go NewQueue(m.Session, Queues, "q").Take(background)
	take := m.expect(1, "take")
	ctx, cancel := context.WithCancel(background)
	go func() { m.Close(); cancel() }()
	Eventually(t, "the wait of the close", func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		return len(m.tenures) > 0
	})
	take.reply(202, `{"wait":1}`)
	e := Receive(t, m.others)
	for e.number == "" {
		e = Receive(t, m.others)
	}
	e.reply(200, `{"cancelled":false}`)
	for e = Receive(t, m.others); e.number == ""; e = Receive(t, m.others) {
		e.respond(200, `{"reply":{"deliveries":[{"token":9,"guard":"a"}]}}`, "Folkmoot-Wait-Ended", "true")
	}
	Equal(t, e.body, `{"argument":{"guard":"a","token":9},"operation":"return"}`)
	Is(t, m.Err(), nil)
	m.pass(m.timeout)
	Receive(t, ctx.Done())
}

// gated is a context that delays Grant.begin, which asks for its deadline.
type gated struct {
	context.Context
	gate func()
}

func (g gated) Deadline() (time.Time, bool) { g.gate(); return g.Context.Deadline() }

func TestANestedHoldThatOvertakesTheFirstNeedsNoRelease(t *testing.T) {
	m := newMock(t, 1)
	proceed := make(chan struct{})
	first := Async(func() (*Grant, error) { return m.Hold(gated{background, func() { <-proceed }}, Locks, nil) })
	m.expect(1, "acquire").reply(200, granted)
	nested := Async(func() (*Grant, error) { return m.Hold(background, Locks, nil) })
	repeat := func(number int) {
		m.expect(number, "acquire").reply(200, granted)
		m.expect(0, "holders/a").respond(200, `{"data":"1","stat":{"czxid":9,"version":1}}`)
	}
	repeat(2)
	stacks := make([]byte, 1<<20)
	Eventually(t, "the wait of the nested hold", func() bool {
		return bytes.Contains(stacks[:runtime.Stack(stacks, true)], []byte(".awaitOuter("))
	})
	close(proceed)
	repeat(3)
	Equal(t, Must(nested(t)).Token(), Must(first(t)).Token())
}

func TestACloseSkipsAGrantWhoseContextsAndGuardAreUnused(t *testing.T) {
	m := newMock(t, 1)
	grant := m.grant(granted)
	grant.Token()
	grant.Reply()
	Must(Async(func() (bool, error) { return true, m.Close() })(t))
	Equal(t, m.isClosed.Load(), true)
}
