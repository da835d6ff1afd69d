package folkmoot

import (
	"context"
	"testing"
)

// idleOwner returns an owner without goroutines, so that the test takes each step. Partition i has the hash i.
func (m *mock) idleOwner(duties ...duty) *Owner {
	m.answersBeats.Store(true)
	o := &Owner{
		member: &Member{group: NewGroup(m.Session, "g"), id: "w"}, session: m.Session, ctx: m.ctx,
		reportNow: newSignal(), slots: map[PartitionID]*slot{},
	}
	for i, duty := range duties {
		keys := Keys{IsRange: true, First: uint64(i), Last: uint64(i)}
		o.slots[PartitionID(i)] = &slot{id: PartitionID(i), keys: keys, duty: duty}
	}
	return o
}

// exchangeDeclines sends the declines that are due, while answer plays the server.
func (m *mock) exchangeDeclines(o *Owner, answer func()) {
	done := make(chan struct{})
	go func() { o.sendDeclines(); close(done) }()
	answer()
	Receive(m.t, done)
}

// leaveUncertain ends the first write with an unknown outcome.
func (m *mock) leaveUncertain() {
	m.expect(1, "/decline").drop()
	m.expect(1, "/decline").respond(404, refusal(ErrNoRoute, false, false))
	m.expect(1, "waits").respond(409, refusal(ErrNumberReused, false, false))
}

var following, preparing = duty{State: "follow"}, duty{State: "prepare", Move: 11}

func TestAReplicaThatHasFailedIsNotReportedAsReady(t *testing.T) {
	m := newMock(t, 1)
	o := m.idleOwner(preparing, preparing)
	for _, slot := range o.slots {
		o.prepare(background, slot, preparing)
	}
	o.Fail(0)
	m.spawn(o.report)
	m.expect(1, `{"ready":[{"move":11,"partition":1}]}`).reply(200, "{}")
}

func TestAReplicaThatHasCaughtUpNoLongerLags(t *testing.T) {
	o := newMock(t, 1).idleOwner(preparing, preparing)
	o.handler.Prepare = func(_ context.Context, id PartitionID, _ Keys) error {
		o.Unready(id)
		return nil
	}
	for _, slot := range o.slots {
		o.prepare(background, slot, preparing)
	}
	o.Unready(1)
	for _, slot := range o.slots {
		slot.assign(following, deadlines{})
	}
	Equal(t, o.dueDeclines(), []decline{{1, "unready", 0}})
}

func TestAReplicaThatWasJustSplitPassesDeclinesToItsParts(t *testing.T) {
	o := newMock(t, 1).idleOwner(duty{}, following, following)
	whole := o.slots[0]
	whole.keys.Last = 1
	whole.retire([]*slot{o.slots[1]})
	o.Fail(0)
	o.Unready(0)
	o.GiveBack(0)
	delete(o.slots, 0)
	Equal(t, o.dueDeclines(), []decline{{1, "failed", 0}, {1, "unready", 0}, {1, "give-back", 0}})
}

func TestAReplicaSurvivesTheFailureOfAnEarlierTenure(t *testing.T) {
	m := newMock(t, 1)
	o, earlier, events, proceed := m.owner()
	m.renew(m.beat(), `,"members":[{"state":"listed","incarnation":5,"partitions":[]}]`)
	events.await(t, "grant-lost")
	m.renew(m.beat(), listing(`"own","token":12`))
	earlier.Fail()
	proceed <- struct{}{}
	events.await(t, "serve 12")
	later := o.Partition(3)
	earlier.Fail()
	Is(t, later.Err(), nil)
	later.Fail()
	proceed <- struct{}{}
	m.expect(1, `{"partition":3,"kind":"failed","token":12}`)
}

func TestAReplicaStaysFailedUnlessEachOfItsDeclinesWasRefused(t *testing.T) {
	m := newMock(t, 1)
	o := m.idleOwner(following, following, following)
	const uncertain, refused, unsent = 0, 1, 2
	o.Fail(uncertain)
	m.exchangeDeclines(o, m.leaveUncertain)
	o.Fail(refused)
	m.exchangeDeclines(o, func() {
		request := m.expect(2, "/decline")
		o.Fail(unsent)
		request.respond(404, refusal(ErrNoRoute, false, false))
	})
	for id, slot := range o.slots {
		Equal(t, slot.hasFailed, id != refused)
	}
}

func TestAReplicaRepeatsUnreadyUntilItHasAReply(t *testing.T) {
	m := newMock(t, 1)
	o := m.idleOwner(following)
	o.Unready(0)
	m.exchangeDeclines(o, m.leaveUncertain)
	m.exchangeDeclines(o, func() { m.expect(2, "unready").reply(200, "{}") })
	Equal(t, len(o.dueDeclines()), 0)
}
