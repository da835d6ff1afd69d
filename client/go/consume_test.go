package folkmoot

import (
	"context"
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
