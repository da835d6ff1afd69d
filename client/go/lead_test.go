package folkmoot

import (
	"context"
	"testing"
	"time"
)

func TestTheShutdownOfALeaderDuringAnOutageEndsWithItsLease(t *testing.T) {
	m := newMock(t, 1, func(c *Client) { c.config.RequestTimeout = time.Hour })
	running, shutDown := context.WithCancel(background)
	defer shutDown()
	sessions := make(chan *Session, 1)
	service := Async(func() (bool, error) {
		return true, m.client.Lead(running, Candidate{Name: "a"}, func(ctx context.Context, l *Leadership) error {
			sessions <- l.Session()
			<-ctx.Done()
			return ctx.Err()
		})
	})
	m.expect(1, "acquire").reply(200, `{"reply":{"token":9,"guard":"a"}}`)
	defer Receive(t, sessions).CloseNow()
	shutDown()
	m.expect(2, "release")
	m.pass(time.Hour)
	Must(service(t))
}
