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

// mockConsumer is a consumer with an ack timeout of 300 s, whose work succeeds at once.
type mockConsumer struct {
	*mock
	shutDown func()
	service  func(*testing.T) (bool, error)
	// begun has the attempts whose work has begun.
	begun []int
}

func newMockConsumer(t *testing.T) *mockConsumer {
	running, shutDown := context.WithCancel(background)
	m := &mockConsumer{mock: newMock(t, 1), shutDown: shutDown}
	t.Cleanup(func() { shutDown(); m.client.Close() })
	m.answersBeats.Store(true)
	m.service = Async(func() (bool, error) {
		return true, m.client.Consume(running, Consumer{Name: "q", AckTimeout: 300 * time.Second}, func(_ context.Context, d *Delivery) error {
			m.begun = append(m.begun, d.Attempt)
			return nil
		})
	})
	return m
}

// deliver answers the take with this number after some time.
func (m *mockConsumer) deliver(number, attempt int, after time.Duration) {
	take := m.expect(number, "take")
	m.pass(after)
	take.reply(200, fmt.Sprintf(`{"reply":{"deliveries":[{"token":8,"attempt":%d}]}}`, attempt))
}

// finish shuts the consumer down during its last request, and returns the attempts whose work has begun.
func (m *mockConsumer) finish(last *exchange, status int, body string) []int {
	m.shutDown()
	last.reply(status, body)
	Must(m.service(m.t))
	return m.begun
}

func TestAConsumerConfirmsALateItemBeforeItsWork(t *testing.T) {
	m := newMockConsumer(t)
	m.deliver(1, 1, 99*time.Second)
	m.expect(2, `"ack"`).reply(200, "{}")

	m.deliver(3, 2, 100*time.Second)
	m.expect(4, "extend").reply(200, "{}")
	m.expect(5, `"ack"`).reply(200, "{}")

	m.deliver(6, 3, 100*time.Second)
	m.expect(7, "extend").reply(409, refusal(ErrNotHolder, false, false))

	m.deliver(8, 4, 100*time.Second)
	extension := m.expect(9, "extend")
	m.pass(297 * time.Second)
	extension.reply(200, "{}")
	Equal(t, m.finish(m.expect(10, "release"), 200, "{}"), []int{1, 2})
}

func TestAConfirmationThatLacksSpaceLetsTheWorkRun(t *testing.T) {
	m := newMockConsumer(t)
	m.deliver(1, 1, 400*time.Second)
	m.expect(2, "extend").reply(507, refusal(ErrMemoryFull, true, false))
	m.expect(3, `"ack"`).reply(200, "{}")

	m.deliver(4, 2, 400*time.Second)
	m.expect(5, "extend").reply(409, refusal(ErrQuotaExceeded, false, false))
	Equal(t, m.finish(m.expect(6, `"ack"`), 200, "{}"), []int{1, 2})
}

func TestAConfirmationIsRepeatedAfterATemporaryError(t *testing.T) {
	m := newMockConsumer(t)
	m.deliver(1, 1, 100*time.Second)
	m.expect(2, "extend").reply(429, refusal(ErrMountThrottled, true, false))
	m.expect(3, "extend").reply(409, refusal(ErrNotHolder, false, false))

	// The reservation counts from the extension that is accepted.
	m.deliver(4, 2, 100*time.Second)
	first := m.expect(5, "extend")
	m.pass(300 * time.Second)
	first.reply(409, refusal(ErrPluginFault, false, false))
	m.expect(6, "extend").reply(200, "{}")
	Equal(t, m.finish(m.expect(7, `"ack"`), 200, "{}"), []int{2})
}

func TestAShutdownEndsTheRepetitionOfAConfirmation(t *testing.T) {
	m := newMockConsumer(t)
	m.deliver(1, 1, 100*time.Second)
	begun := m.finish(m.expect(2, "extend"), 429, refusal(ErrMountThrottled, true, false))
	Equal(t, len(begun), 0)
}

func TestNoWorkBeginsWithoutTheLeaseOfTheSession(t *testing.T) {
	m := newMock(t, 1)
	defer m.client.Close()
	asked := m.client.now()
	taken := Async(func() (*Delivery, error) { return NewQueue(m.Session, Queues, "q").Take(background) })
	m.expect(1, "take").reply(200, `{"reply":{"deliveries":[{"token":8,"attempt":1}]}}`)
	delivery := Must(taken(t))
	m.pass(891 * time.Second)
	processed := Async(func() (bool, error) {
		return true, delivery.process(background, asked, time.Hour, func(context.Context, *Delivery) error {
			t.Error("the work has begun")
			return nil
		})
	})
	m.expect(2, "release").reply(200, "{}")
	Must(processed(t))
}
