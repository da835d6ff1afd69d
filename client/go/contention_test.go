package folkmoot

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"
	"time"
)

func requireTimeout(t *testing.T, err error, isOutage bool) {
	t.Helper()
	Is(t, err, ErrNoAnswer)
	Equal(t, []bool{canRetry(err), errors.Is(err, ErrHeld), errors.Is(err, ErrNoServerReachable)}, []bool{true, false, isOutage})
}

func TestAnUnansweredRequestForALockIsAnOutageForAllCallers(t *testing.T) {
	m := newMock(t, 1)
	m.acquire(background)
	sent := m.expect(1, "acquire")
	lock := NewLock(m.Session, Locks, "a")
	requireTimeout(t, second(lock.TryAcquire(brief(t))), true)
	requireTimeout(t, second(lock.Acquire(brief(t))), true)
	requireTimeout(t, second(NewSemaphore(m.Session, Semaphores, "b").Acquire(brief(t), 1)), true)

	sent.reply(202, `{"wait":1}`)
	Is(t, second(lock.TryAcquire(background)), ErrHeld)
	requireTimeout(t, second(lock.Acquire(brief(t))), false)
	m.pass(600 * time.Second)
	requireTimeout(t, second(lock.TryAcquire(background)), true)
}

func TestAWaitAtASilentClusterIsAnOutageBeforeJeopardy(t *testing.T) {
	for silence, isOutage := range map[time.Duration]bool{time.Second: false, 5 * time.Minute: true} {
		m := newMock(t, 2, func(c *Client) { c.eventQuiet = 2 * time.Minute })
		limited, timeOut := context.WithCancelCause(background)
		waiting := m.acquire(limited)
		m.expect(1, "acquire").reply(202, `{"wait":1}`)
		m.expect(0, "/waits/1")
		m.pass(silence)
		timeOut(context.DeadlineExceeded)
		requireTimeout(t, second(waiting(t)), isOutage)
	}
}

func TestALongPollIsNoOutage(t *testing.T) {
	// This server sends no Folkmoot-Seen, so the session neither probes it nor polls briefly.
	m := newMock(t, 1, func(c *Client) { c.eventQuiet = eventQuiet })
	m.acquire(background)
	m.expect(1, "acquire").reply(202, `{"wait":1}`)
	m.expect(0, "/waits/1?wait_ms=20000")
	m.pass(10 * time.Second)
	lock := NewLock(m.Session, Locks, "a")
	Is(t, second(lock.TryAcquire(background)), ErrHeld)
	requireTimeout(t, second(lock.Acquire(brief(t))), false)
}

// enqueue starts a caller of the lock, and returns when that is the last of this many callers behind the holder.
func (m *mock) enqueue(ctx context.Context, place int) func(*testing.T) (*Grant, error) {
	m.t.Helper()
	result := m.acquire(ctx)
	Eventually(m.t, "the caller's place", func() bool {
		m.callerTurns.mu.Lock()
		defer m.callerTurns.mu.Unlock()
		return m.callerTurns.taken[[2]string{Locks, "a"}].waiting.Len() == place
	})
	return result
}

func TestTheCallersOfASessionGetALockInTheOrderOfTheirCalls(t *testing.T) {
	const callers = 20
	m := newMock(t, 1)
	grant := m.grant(granted)
	impatient, giveUp := context.WithCancel(background)
	leaving := m.enqueue(impatient, 1)
	var waiting []func(*testing.T) (*Grant, error)
	for place := range callers {
		waiting = append(waiting, m.enqueue(background, place+2))
	}
	giveUp()
	Is(t, second(leaving(t)), context.Canceled)

	for turn := range 2 * callers {
		// Each holder asks again, as a loop does.
		go grant.Release(background)
		release := m.expect(2*turn+2, "release")
		waiting = append(waiting, m.enqueue(background, callers))
		release.reply(200, "{}")
		m.expect(2*turn+3, "acquire").reply(200, fmt.Sprintf(`{"reply":{"token":%d,"guard":"holders/a"}}`, 10+turn))
		grant = Must(waiting[turn](t))
	}
}

func TestATurnThatArrivesWithTheEndOfItsContextIsPassedOn(t *testing.T) {
	var all turns
	for range 1000 {
		end, _ := all.try([2]string{})
		Equal(t, end != nil, true)
		ctx, cancel := context.WithCancel(background)
		next := Async(func() (func(), error) {
			end, _ := all.take(ctx, [2]string{})
			return end, nil
		})
		go cancel()
		runtime.Gosched()
		end()
		call(Must(next(t)))
	}
}

func TestAHandoverOfALockIsAnOutageOnlyIfItIsOverdue(t *testing.T) {
	for _, pending := range []string{"release", "acquire"} {
		for delay, isOutage := range map[time.Duration]bool{eventQuiet - 1: false, eventQuiet: true} {
			t.Run(fmt.Sprint(pending, " ", delay), func(t *testing.T) {
				m := newMock(t, 1, func(c *Client) { c.eventQuiet = eventQuiet })
				grant := m.grant(granted)
				// The time of the work does not count.
				m.pass(time.Minute)
				limited, timeOut := context.WithCancelCause(background)
				waiting := []func(*testing.T) (*Grant, error){m.enqueue(limited, 1), m.enqueue(limited, 2)}
				go grant.Release(background)
				if release := m.expect(2, "release"); pending == "acquire" {
					release.reply(200, "{}")
					m.expect(3, "acquire")
				}
				waiting = append(waiting, m.enqueue(limited, 2))
				m.pass(delay)
				timeOut(context.DeadlineExceeded)
				for _, result := range waiting {
					requireTimeout(t, second(result(t)), isOutage)
				}
			})
		}
	}
}

func TestTheCallersBehindAWaitForALockShareItsReason(t *testing.T) {
	for silence, isOutage := range map[time.Duration]bool{time.Second: false, 5 * time.Minute: true} {
		m := newMock(t, 2, func(c *Client) { c.eventQuiet = 2 * time.Minute })
		var waiting []func(*testing.T) (*Grant, error)
		var limits []context.CancelCauseFunc
		for place := range 3 {
			limited, timeOut := context.WithCancelCause(background)
			if limits = append(limits, timeOut); place > 0 {
				waiting = append(waiting, m.enqueue(limited, place))
				continue
			}
			waiting = append(waiting, m.acquire(limited))
			m.expect(1, "acquire").reply(202, `{"wait":1}`)
			m.expect(0, "/waits/1")
		}
		m.pass(silence)
		for place, timeOut := range limits {
			timeOut(context.DeadlineExceeded)
			requireTimeout(t, second(waiting[place](t)), isOutage)
		}
	}
}
