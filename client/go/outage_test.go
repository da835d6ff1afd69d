package folkmoot

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"
)

func TestOnlyPausesForAnOperatorGrowLong(t *testing.T) {
	c := &Client{ctx: context.Background(), after: func(time.Duration) <-chan time.Time { return time.After(0) }}
	var pause servicePause
	for _, err := range []error{ErrAccessDenied, ErrUnauthenticated, unreachable("a", errors.New("remote error: tls: bad certificate"))} {
		for range 10 {
			pause.wait(background, c, time.Now(), err)
		}
		Equal(t, pause.last, "30s")
		pause.wait(background, c, time.Now(), unreachable("a", errSilence))
		Equal(t, pause.last, "4s")
	}
}

// silentAtClose never answers the close of a session.
type silentAtClose struct{ http.RoundTripper }

func (s silentAtClose) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != "DELETE" {
		return s.RoundTripper.RoundTrip(r)
	}
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func TestServicesAndClientsCloseWithinTheLease(t *testing.T) {
	for _, passed := range []time.Duration{890950 * time.Millisecond, time.Hour} {
		m := newMock(t, 1, func(c *Client) { c.config.RequestTimeout, c.transport = 2*Patience, silentAtClose{c.transport} })
		Must(Async(func() (bool, error) {
			defer m.client.Close()
			return true, m.client.Run(background, func(context.Context, *Session) error { m.pass(passed); return nil })
		})(t))
	}
}

func TestTheEndOfASessionIsTheReasonToRunAgain(t *testing.T) {
	_, err := runOnce(background, newMock(t, 1).Session, func(ctx context.Context, s *Session) error {
		s.end(ErrSessionEnded.because("expired"))
		<-ctx.Done()
		return gaveUp(reasonOf(ctx), false, nil)
	})
	Is(t, err, ErrSessionEnded)
}
