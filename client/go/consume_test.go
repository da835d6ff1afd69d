package folkmoot

import (
	"context"
	"fmt"
	"testing"
	"time"
)

func TestAConsumerExtendsItsItemAndDelaysItForAnEarlierPlugin(t *testing.T) {
	m := newMock(t, 1)
	defer m.client.Close()
	m.holdsPauses.Store(true)
	running, shutDown := context.WithCancel(background)
	defer shutDown()
	service := Async(func() (bool, error) {
		return true, m.client.Consume(running, Consumer{Name: "q", AckTimeout: 3 * time.Minute}, func(ctx context.Context, d *Delivery) error {
			if d.Attempt == 1 {
				return d.Ack(ctx)
			}
			<-ctx.Done()
			return nil
		})
	})
	m.expect(1, `"backoff":true`).reply(409, refusal(ErrBadArguments, false, false))
	m.expect(2, `{"max":1`).reply(200, `{"reply":{"deliveries":[{"token":8,"attempt":1}]}}`)
	m.expect(3, `"ack"`).reply(200, "{}")
	Receive(t, m.pauses)
	m.expect(4, "take").reply(200, `{"reply":{"deliveries":[{"token":9,"attempt":3}]}}`)
	Receive(t, m.pauses).end()
	shutDown()
	m.expect(5, "extend").reply(200, "{}")
	Receive(t, m.pauses).end()
	m.expect(6, "extend").reply(409, refusal(ErrNotHolder, false, false))
	m.expect(7, `"delay_ms":4000`).reply(409, refusal(ErrNotHolder, false, false))
	Must(service(t))
}

func TestAConsumerConfirmsALateItemBeforeItsWork(t *testing.T) {
	m := newMock(t, 1)
	defer m.client.Close()
	m.answersBeats.Store(true)
	running, shutDown := context.WithCancel(background)
	defer shutDown()
	var begun []int
	service := Async(func() (bool, error) {
		return true, m.client.Consume(running, Consumer{Name: "q", AckTimeout: 300 * time.Second}, func(_ context.Context, d *Delivery) error {
			begun = append(begun, d.Attempt)
			return nil
		})
	})
	deliver := func(number, attempt int, after time.Duration) {
		take := m.expect(number, "take")
		m.pass(after)
		take.reply(200, fmt.Sprintf(`{"reply":{"deliveries":[{"token":8,"attempt":%d}]}}`, attempt))
	}
	deliver(1, 1, 99*time.Second)
	m.expect(2, `"ack"`).reply(200, "{}")

	deliver(3, 2, 100*time.Second)
	m.expect(4, "extend").reply(200, "{}")
	m.expect(5, `"ack"`).reply(200, "{}")

	deliver(6, 3, 100*time.Second)
	m.expect(7, "extend").reply(409, refusal(ErrNotHolder, false, false))

	deliver(8, 4, 100*time.Second)
	extension := m.expect(9, "extend")
	m.pass(297 * time.Second)
	extension.reply(200, "{}")
	release := m.expect(10, "release")
	shutDown()
	release.reply(200, "{}")
	Must(service(t))
	Equal(t, begun, []int{1, 2})
}

func TestAConfirmationThatLacksSpaceLetsTheWorkRun(t *testing.T) {
	m := newMock(t, 1)
	defer m.client.Close()
	m.answersBeats.Store(true)
	running, shutDown := context.WithCancel(background)
	defer shutDown()
	service := Async(func() (bool, error) {
		return true, m.client.Consume(running, Consumer{Name: "q", AckTimeout: 300 * time.Second}, func(context.Context, *Delivery) error {
			return nil
		})
	})
	refuse := func(number, status int, code Code) {
		take := m.expect(number, "take")
		m.pass(400 * time.Second)
		take.reply(200, `{"reply":{"deliveries":[{"token":8,"attempt":1}]}}`)
		m.expect(number+1, "extend").reply(status, refusal(code, code == ErrMemoryFull, false))
	}
	refuse(1, 507, ErrMemoryFull)
	m.expect(3, `"ack"`).reply(200, "{}")
	refuse(4, 409, ErrQuotaExceeded)
	ack := m.expect(6, `"ack"`)
	shutDown()
	ack.reply(200, "{}")
	Must(service(t))
}
