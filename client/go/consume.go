package folkmoot

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

// Consumer describes a worker for [Client.Consume].
type Consumer struct {
	// Mount and Name are those of the queue. The default mount is [Queues].
	Mount, Name string
	// AckTimeout is the time for which an item is taken, and then repeatedly extended. The default is 30 s.
	AckTimeout time.Duration
}

// Consume calls work for one item at a time, and extends the item meanwhile. If the work returns nil, Consume
// acknowledges the item, unless the work has ended the delivery itself. It logs an error of the work, and
// releases the item with backoff. It treats its own errors as [Client.Run] does.
//
// When ctx ends, Consume finishes the present item, and returns nil. The work's context ends only if the item
// is lost, which is then not acknowledged. Work that continues for a second after that is logged as an error: see
// [Config.ExitOnOverrun].
func (c *Client) Consume(ctx context.Context, consumer Consumer, work func(context.Context, *Delivery) error) error {
	timeout := cmp.Or(consumer.AckTimeout, 30*time.Second)
	if timeout < time.Millisecond {
		return ErrBadArguments.because("invalid AckTimeout %v: write one such as 30*time.Second", timeout)
	}
	warn := sync.OnceFunc(func() { c.report("the queue's plugin has no backoff: upgrade its mount", "queue", consumer.Name) })
	overruns := c.newOverruns("Consume for the queue %s", consumer.Name)
	watched := func(held context.Context, d *Delivery) error {
		defer overruns.watch(held, held, d.Session().isClosedByProgram.Load)()
		return work(held, d)
	}
	return c.repeat(ctx, func(ctx context.Context, s *Session) error {
		plain := NewQueue(s, cmp.Or(consumer.Mount, Queues), consumer.Name)
		for queue := plain.WithBackoff(); ; {
			asked := c.now()
			delivery, err := queue.Take(ctx, WithAckTimeout(timeout))
			if queue.hasBackoff && errors.Is(err, ErrBadArguments) {
				warn()
				queue = plain
				continue
			}
			if delivery != nil {
				err = delivery.process(ctx, asked, timeout, watched)
			}
			if errors.Is(err, ErrNotHolder) {
				c.report("an item was lost", "queue", consumer.Name, "error", err)
			} else if err != nil {
				return err
			}
		}
	})
}

var errNotExtended = ErrNotHolder.because("the item was not extended in time")

// process calls the work, and ends the delivery. asked is the time before the take was sent. The end of
// running does not stop the work.
func (d *Delivery) process(running context.Context, asked instant, timeout time.Duration, work func(context.Context, *Delivery) error) error {
	s := d.Session()
	ctx := context.WithoutCancel(running)
	reserved, err := d.confirmReservation(running, asked, timeout)
	if err != nil {
		return err
	}
	held, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	lose := func(cause error) {
		if d.endings.Load() == 0 {
			cancel(cause)
		}
	}
	go func() {
		for state := Active; held.Err() == nil && state != Ended; {
			if state, _ = s.WaitForStateChange(held, state); state == LeaseExpired || state == Ended {
				lose(cmp.Or(s.ended(), errExpired))
			}
		}
	}()
	if err = d.checkReservation(reserved, timeout); err == nil {
		go d.keepExtended(held, reserved, timeout, lose)
		err = work(held, d)
	}
	if err == nil {
		// Work that was stopped can be incomplete.
		err = context.Cause(held)
	}
	cancel(nil)
	if err != nil {
		s.client.report("the work on an item has failed", "queue", d.queue.name, "attempt", d.Attempt, "error", err)
	}
	switch {
	case d.endings.Load() > 0:
		return nil
	case err == nil:
		return d.Ack(ctx)
	case d.queue.hasBackoff:
		return d.Release(ctx, 0)
	}
	return d.Release(ctx, min(time.Second<<min(max(d.Attempt-1, 0), 6), time.Minute))
}

// confirmReservation returns a time from which the item is reserved for the timeout. After a long wait or a pause of
// the process, the delivery can have any age, so only an extension gives such a time. It is repeated after temporary
// refusals for the request timeout, unless running or the session ends.
func (d *Delivery) confirmReservation(running context.Context, asked instant, timeout time.Duration) (instant, error) {
	if d.untilExtension(asked, timeout) > 0 {
		return asked, nil
	}
	s := d.Session()
	step, done := s.endingStep(context.WithoutCancel(running))
	defer done()
	repeating, cancel := either(running, s.ctx)
	defer cancel()
	repeating, stopTimer := context.WithTimeout(repeating, s.client.config.RequestTimeout)
	defer stopTimer()
	var pause retry.Backoff
	for {
		sent := s.client.now()
		result := d.extend(step, timeout)
		err := result.err.plain()
		if errors.Is(err, ErrMemoryFull) || errors.Is(err, ErrQuotaExceeded) {
			// The plugin has accepted the call, so the item is still ours. Its ack frees space.
			return sent, nil
		}
		if !s.pauseAfter(repeating, result, &pause) {
			return sent, err
		}
	}
}

// checkReservation returns an error if another worker can have the item.
func (d *Delivery) checkReservation(reserved instant, timeout time.Duration) error {
	s := d.Session()
	if state := s.State(); state == LeaseExpired || state == Ended {
		return cmp.Or(s.ended(), errExpired)
	}
	if d.timeLeft(reserved, timeout) <= 0 {
		return errNotExtended
	}
	return nil
}

func (d *Delivery) untilExtension(reserved instant, timeout time.Duration) time.Duration {
	return d.Session().client.now().until(reserved.add(timeout / 3))
}

// timeLeft returns the rest of a reservation. Clocks can drift by 1 %.
func (d *Delivery) timeLeft(reserved instant, timeout time.Duration) time.Duration {
	return d.Session().client.now().until(reserved.add(timeout / 100 * 99))
}

// keepExtended extends the delivery until the context ends.
func (d *Delivery) keepExtended(ctx context.Context, reserved instant, timeout time.Duration, lose func(error)) {
	s := d.Session()
	expiry := time.AfterFunc(d.timeLeft(reserved, timeout), func() { lose(errNotExtended) })
	defer expiry.Stop()
	for pause := d.untilExtension(reserved, timeout); s.sleep(ctx, pause); {
		if d.endings.Load() > 0 {
			continue
		}
		sent := s.client.now()
		switch err := d.Extend(ctx, timeout); {
		case err == nil:
			expiry.Reset(d.timeLeft(sent, timeout))
			pause = max(d.untilExtension(sent, timeout), timeout/10)
		case errors.Is(err, ErrNotHolder):
			lose(err)
		case ctx.Err() == nil:
			s.client.report("cannot extend an item", "queue", d.queue.name, "error", err)
			pause = timeout / 10
		}
	}
}
