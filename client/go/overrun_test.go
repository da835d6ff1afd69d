package folkmoot

import (
	"context"
	"testing"
	"time"
)

const overrunWords = "outlasts its lease"

func neverExcused() bool { return false }

// stuck returns work that ignores its stop until the end of the test, and the channel of its sessions.
func stuck(t *testing.T) (work func(*Session) error, sessions chan *Session) {
	sessions = make(chan *Session, 1)
	over := make(chan struct{})
	t.Cleanup(func() { close(over) })
	return func(s *Session) error { sessions <- s; <-over; return nil }, sessions
}

// serviceContext ends before the work of stuck does.
func serviceContext(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(background)
	t.Cleanup(cancel)
	return ctx
}

// awaitLaterOverrun returns when all overruns that are due by now have been logged.
func awaitLaterOverrun(t *testing.T) {
	c, logs := clientWithBudget(0)
	ended, end := context.WithCancel(background)
	end()
	// Timers of the same length can fire in any order, so a second one follows.
	for count := range 2 {
		defer c.newOverruns("later").watch(ended, ended, neverExcused)()
		Eventually(t, "a later overrun", func() bool { return logs.Count(overrunWords) > count })
	}
}

func TestALeaderOverrunsAtTheEndOfItsLeaseAndCanEndTheProcess(t *testing.T) {
	t.Parallel()
	exits := make(chan int, 1)
	m, logs := newLoggingMock(t, 1, func(c *Client) {
		c.config.ExitOnOverrun = true
		c.exit = func(status int) { exits <- status }
	})
	work, sessions := stuck(t)
	go m.client.Lead(serviceContext(t), Candidate{Name: "cron"}, func(_ context.Context, l *Leadership) error { return work(l.Session()) })
	m.expect(1, "acquire").reply(200, granted)
	defer Receive(t, sessions).CloseNow()
	m.pass(600 * time.Second)
	awaitLaterOverrun(t)
	Equal(t, logs.Count(overrunWords), 0)
	m.pass(291 * time.Second)
	Equal(t, Receive(t, exits), 70)
	Equal(t, logs.Count("level=ERROR", overrunWords, "cron", "ExitOnOverrun"), 1)
}

func TestAConsumerOverrunsAfterTheLossOfItsItem(t *testing.T) {
	t.Parallel()
	m, logs := newLoggingMock(t, 1)
	work, sessions := stuck(t)
	go m.client.Consume(serviceContext(t), Consumer{Name: "mail", AckTimeout: time.Hour}, func(_ context.Context, d *Delivery) error {
		return work(d.Session())
	})
	m.expect(1, "take").reply(200, `{"reply":{"deliveries":[{"token":8,"attempt":1}]}}`)
	defer Receive(t, sessions).CloseNow()
	lost := time.Now()
	m.pass(891 * time.Second)
	logs.Await(t, "level=ERROR", overrunWords, "mail", "ExitOnOverrun")
	Equal(t, time.Since(lost) >= time.Second, true)
}

func TestRunOverrunsOnlyAfterTheEndOfItsSession(t *testing.T) {
	t.Parallel()
	m, logs := newLoggingMock(t, 1)
	work, sessions := stuck(t)
	running, shutDown := context.WithCancel(background)
	defer shutDown()
	go m.client.Run(running, func(_ context.Context, s *Session) error { return work(s) })
	session := Receive(t, sessions)
	shutDown()
	m.pass(time.Hour)
	awaitLaterOverrun(t)
	Equal(t, logs.Count(overrunWords), 0)
	session.end(ErrSessionEnded.because("expired"))
	logs.Await(t, overrunWords, "Run")
}

func TestAPartitionHandlerOverrunsOnce(t *testing.T) {
	t.Parallel()
	m, logs := newLoggingMock(t, 1)
	m.owner()
	m.pass(891 * time.Second)
	logs.Await(t, overrunWords, "member w in the group g")
	m.end(ErrSessionEnded.because("expired"))
	awaitLaterOverrun(t)
	Equal(t, logs.Count(overrunWords), 1)
}

const (
	lowPart  = `{"partition":2,"first":"0","last":"7","state":"own","token":9}`
	highPart = `{"partition":3,"first":"8","last":"f","state":"own","token":9}`
)

// splitDuringStuckWork replaces a range whose work never returns with these parts.
func (m *mock) splitDuringStuckWork(parts string) {
	work, served := stuck(m.t)
	member := &Member{group: NewGroup(m.Session, "g"), id: "w", incarnation: 5}
	m.mu.Lock()
	m.members[membership{"g", "w"}] = member
	m.mu.Unlock()
	go member.Own(background, Handler{Serve: func(p *Partition) {
		if p.ID == 1 {
			work(nil)
		}
	}})
	owned := func(ranges string) string {
		return `,"members":[{"state":"listed","incarnation":5,"partitions":[` + ranges + `]}]`
	}
	m.renew(Receive(m.t, m.beats), owned(`{"partition":1,"first":"0","last":"f","state":"own","token":9}`))
	Receive(m.t, served)
	m.renew(m.beat(), owned(parts))
}

func TestWorkOnASplitRangeOverrunsIfAPartHasMoved(t *testing.T) {
	t.Parallel()
	m, logs := newLoggingMock(t, 1)
	m.splitDuringStuckWork(lowPart)
	logs.Await(t, overrunWords)
}

func TestWorkOnASplitRangeHasTheLeaseOfItsParts(t *testing.T) {
	t.Parallel()
	m, logs := newLoggingMock(t, 1)
	m.splitDuringStuckWork(lowPart + "," + highPart)
	awaitLaterOverrun(t)
	Equal(t, logs.Count(overrunWords), 0)
	m.pass(891 * time.Second)
	logs.Await(t, overrunWords)
}

func TestWorkThatClosesItsSessionDoesNotOverrun(t *testing.T) {
	t.Parallel()
	m, logs := newLoggingMock(t, 1)
	work, sessions := stuck(t)
	closing := func(s *Session) error { s.Close(); return work(s) }
	go m.client.Run(serviceContext(t), func(_ context.Context, s *Session) error { return closing(s) })
	go m.client.Consume(serviceContext(t), Consumer{Name: "mail", AckTimeout: time.Hour}, func(_ context.Context, d *Delivery) error {
		return closing(d.Session())
	})
	m.expect(1, "take").reply(200, `{"reply":{"deliveries":[{"token":8,"attempt":1}]}}`)
	Receive(t, sessions)
	Receive(t, sessions)
	awaitLaterOverrun(t)
	Equal(t, logs.Count(overrunWords), 0)
}

func TestWorkDoesNotOverrunAfterTheCloseOfItsClient(t *testing.T) {
	t.Parallel()
	m, logs := newLoggingMock(t, 1)
	work, sessions := stuck(t)
	m.owner()
	go m.client.Lead(serviceContext(t), Candidate{Name: "cron"}, func(_ context.Context, l *Leadership) error { return work(l.Session()) })
	m.expect(1, "acquire").reply(200, granted)
	leading := Receive(t, sessions)
	go m.client.Run(serviceContext(t), func(_ context.Context, s *Session) error { return work(s) })
	running := Receive(t, sessions)
	go m.client.Close()
	Eventually(t, "the close", func() bool { return m.isOver() && leading.isOver() && running.isOver() })
	Eventually(t, "the end of the leases", func() bool {
		m.pass(time.Hour)
		return m.Err() != nil && leading.Err() != nil && running.Err() != nil
	})
	awaitLaterOverrun(t)
	Equal(t, logs.Count(overrunWords), 0)
}

func TestACallThatEndsWithTheLeaseGetsTimeToReturn(t *testing.T) {
	t.Parallel()
	c, logs := clientWithBudget(0)
	stopped, stop := context.WithCancel(background)
	stop()
	lease, endLease := context.WithCancel(background)
	defer c.newOverruns("flush").watch(stopped, lease, neverExcused)()
	awaitLaterOverrun(t)
	ended := time.Now()
	endLease()
	logs.Await(t, overrunWords)
	Equal(t, time.Since(ended) >= 250*time.Millisecond, true)
}
