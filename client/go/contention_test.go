package folkmoot

import (
	"context"
	"errors"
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
