package folkmoot

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestEitherClockEndsAContextWithoutATimer(t *testing.T) {
	for _, later := range []instant{{10, 0}, {0, 10}, {10, -3600}} {
		for name, look := range map[string]func(*tenure) bool{
			"Err":   func(held *tenure) bool { return held.Err() == context.Canceled },
			"Cause": func(held *tenure) bool { return context.Cause(held) == errJeopardy },
			"Done": func(held *tenure) bool {
				select {
				case <-held.Done():
					return true
				default:
					return false
				}
			},
			"after an extension": func(held *tenure) bool {
				held.extend(deadlines{instant{50, 50}, instant{60, 60}})
				return held.Err() != nil
			},
		} {
			now := instant{9, 9}
			held := newTenure(func() instant { return now }, Guard{}, deadlines{instant{10, 10}, instant{15, 15}})
			Is(t, held.Err(), nil)
			if now = later; !look(held) {
				t.Errorf("%s misses the time %v", name, later)
			}
			Is(t, held.Lease().Err(), nil)
		}
	}
}

func TestALeaseCountsFromBeforeItsHeartbeat(t *testing.T) {
	m := newMock(t, 1)
	grant := m.grant(granted)
	derived, cancel := context.WithCancel(grant)
	defer cancel()
	m.pass(100 * time.Second)
	beat := m.beat()
	Equal(t, beat.body, `{"grants":[{"path":"/locks/holders/a","token":9}],"members":[]}`)
	m.pass(150 * time.Second)
	m.renew(beat, "")

	// Only the wall clock continues while the machine is suspended.
	m.wall.Add(int64(449 * time.Second))
	Is(t, grant.Err(), nil)
	Equal(t, fmt.Sprint(grant.TimeLeft()), "1s 4m52s")
	changed := Async(func() (State, error) { return m.WaitForStateChange(background, Active) })
	m.wall.Add(int64(time.Second))
	Receive(t, derived.Done())
	Is(t, context.Cause(derived), ErrJeopardy)
	Equal(t, Must(changed(t)), Jeopardy)
	Is(t, grant.Lease().Err(), nil)
	m.wall.Add(int64(291 * time.Second))
	Is(t, context.Cause(grant.Lease()), ErrGrantLost)
	Equal(t, m.State(), LeaseExpired)

	// The session recovers, but not the grant.
	m.renew(m.beat(), "")
	Equal(t, m.State(), Active)
	Equal(t, fmt.Sprint(grant.TimeLeft()), "0s 0s")
}

func TestHeartbeatsHaveTheirOwnConnection(t *testing.T) {
	m := newMock(t, 1)
	beat := m.beat()
	m.renew(beat, "")
	m.set(background, "x")
	if write := m.expect(1, "x"); write.peer == beat.peer {
		t.Fatal("a write has taken the connection of the heartbeats")
	}
	m.renew(m.beat(), "")
}

func TestAGrantInJeopardyWaitsForAHeartbeat(t *testing.T) {
	m := newMock(t, 1)
	result := m.acquire(background)
	sent := m.expect(1, "acquire")
	m.pass(700 * time.Second)
	sent.reply(200, granted)
	m.renew(Receive(t, m.beats), "")
	Is(t, Must(result(t)).Err(), nil)
}

func TestTheDurationOfAGrantCountsFromBeforeItsRequest(t *testing.T) {
	m := newMock(t, 1)
	result := m.acquire(background)
	sent := m.expect(1, "acquire")
	m.pass(9 * time.Second)
	sent.reply(200, `{"reply":{"token":9,"guard":"holders/a","grant_duration_ms":100000}}`)
	grant := Must(result(t))
	m.pass(59 * time.Second)
	m.renew(m.beat(), "")
	Is(t, grant.Err(), nil)
	m.pass(time.Second)
	Is(t, context.Cause(grant), ErrJeopardy)
	Is(t, grant.Lease().Err(), nil)
	m.pass(30 * time.Second)
	Is(t, context.Cause(grant.Lease()), ErrGrantLost)
}

func TestHeartbeatsReportLostAndRevokedGrants(t *testing.T) {
	const named = `[{"path":"/locks/holders/a","token":9}]`
	m := newMock(t, 1)
	grant := m.grant(granted)
	m.renew(m.beat(), `,"lost":[{"path":"/locks/holders/a","token":8}]`)
	Is(t, grant.Err(), nil)
	m.renew(m.beat(), `,"lost":`+named)
	Is(t, context.Cause(grant.Lease()), ErrGrantLost)

	m = newMock(t, 1)
	grant = m.grant(granted)
	m.beat().respond(503, `{"error":{"code":"not-renewed","retryable":true,"revoked":`+named+`}}`)
	Receive(t, grant.Done())
	Is(t, context.Cause(grant), ErrRevoked)
	m.pass(599 * time.Second)
	m.renew(m.beat(), `,"revoked":`+named)
	Is(t, grant.Lease().Err(), nil)
	m.pass(time.Second)
	Is(t, context.Cause(grant.Lease()), ErrGrantLost)
}

func TestAllGrantsAreNamedInTurn(t *testing.T) {
	m := newMock(t, 1)
	for i := 1; i <= grantsPerHeartbeat+2; i++ {
		result := Async(func() (*Grant, error) { return m.Hold(background, "/rooms", nil) })
		m.expect(i, "acquire").reply(200, fmt.Sprintf(`{"reply":{"token":%d,"guard":"a"}}`, i))
		Must(result(t))
	}
	var named string
	for range 2 {
		beat := m.beat()
		Equal(t, strings.Count(beat.body, "token"), grantsPerHeartbeat)
		named += beat.body
		m.renew(beat, "")
	}
	for i := 1; i <= grantsPerHeartbeat+2; i++ {
		Equal(t, strings.Contains(named, fmt.Sprintf(`"token":%d}`, i)), true)
	}
}

// owner starts an owner with partition 3, whose handler returns only after a value of proceed.
func (m *mock) owner() (o *Owner, held *Partition, events *log, proceed chan struct{}) {
	events, proceed = new(log), make(chan struct{})
	m.t.Cleanup(func() { close(proceed) })
	member := &Member{group: NewGroup(m.Session, "g"), id: "w", incarnation: 5}
	m.mu.Lock()
	m.members[membership{"g", "w"}] = member
	m.mu.Unlock()
	result := Async(func() (*Owner, error) {
		return member.Own(background, Handler{Serve: func(p *Partition) {
			events.add("serve", p.Token())
			<-p.Done()
			events.add(context.Cause(p).(*Error).Code)
			<-proceed
		}})
	})
	m.renew(Receive(m.t, m.beats), listing(`"own","token":9`))
	o = Must(result(m.t))
	events.await(m.t, "serve 9")
	return o, o.Partition(3), events, proceed
}

func listing(duty string) string {
	return `,"members":[{"state":"listed","incarnation":5,"partitions":[{"partition":3,"name":"p","state":` + duty + `}]}]`
}

func TestAPartitionToReleaseKeepsItsDeadlineAndIsReportedAfterItsHandler(t *testing.T) {
	m := newMock(t, 1)
	o, held, events, proceed := m.owner()
	Equal(t, held.Guard(), Guard{"/folkmoot/groups/g/owners/3", 9})
	m.pass(100 * time.Second)
	release := listing(`"release","token":9,"move":11`)
	m.renew(m.beat(), release)
	events.await(t, "revoked")
	Equal(t, o.PartitionOf("p") == nil, true)
	m.pass(790 * time.Second)
	m.renew(m.beat(), release)
	Is(t, held.Lease().Err(), nil)
	m.pass(time.Second)
	Is(t, context.Cause(held.Lease()), ErrGrantLost)

	// A report would have taken this number.
	result := m.set(background, "x")
	m.expect(1, `"x"`).reply(200, "{}")
	Must(result(t))
	proceed <- struct{}{}
	const report = `/report {"released":[{"move":11,"partition":3,"token":9}]}`
	m.expect(2, report).reply(200, "{}")
	m.renew(m.beat(), release)
	m.expect(3, report)
}

func TestAPartitionIsServedAgainAfterJeopardyAndLostWhenItIsMissing(t *testing.T) {
	m := newMock(t, 1)
	o, held, events, proceed := m.owner()
	m.pass(599 * time.Second)
	m.renew(m.beat(), `,"members":[{"state":"unknown"}]`)
	Is(t, held.Err(), nil)
	m.pass(time.Second)
	Equal(t, len(o.Owned()), 0)
	events.await(t, "jeopardy")
	m.renew(m.beat(), listing(`"own","token":9`))
	proceed <- struct{}{}
	events.await(t, "serve 9")

	held = o.Partition(3)
	m.renew(m.beat(), `,"members":[{"state":"listed","incarnation":5,"partitions":[]}]`)
	Is(t, context.Cause(held.Lease()), ErrGrantLost)
}

func TestALeaveFollowsTheHandlersAndNoHeartbeatUndoesIt(t *testing.T) {
	m := newMock(t, 1)
	o, held, events, proceed := m.owner()
	late := m.beat()
	left := Async(func() (bool, error) { return true, o.member.Leave(background) })
	events.await(t, "member-left")
	m.renew(late, listing(`"own","token":12`))
	result := m.set(held.Lease(), "flush")
	m.expect(1, "flush").reply(200, "{}")
	Must(result(t))
	proceed <- struct{}{}
	leave := m.expect(2, "DELETE /v1/groups/g/members/w")
	Is(t, held.Lease().Err(), context.Canceled)
	leave.reply(200, "{}")
	Must(left(t))
	Receive(t, o.Done())
	events.await(t)
	Is(t, o.Err(), ErrMemberLeft)
}
