package folkmoot

import (
	"net/http"
	"testing"
	"time"
)

const staleWords = "a local copy is not updated"

// stream answers a watch with a snapshot, and keeps it open until the result is closed.
func (m *mock) stream() (broken chan struct{}) {
	broken = make(chan struct{})
	Receive(m.t, m.watching).answer <- func(w http.ResponseWriter) {
		sendNow(w, "event: snapshot\ndata: {\"zxid\":5,\"last\":true}\n\n")
		select {
		case <-broken:
		case <-m.Done():
		}
	}
	return broken
}

func (m *mock) cache() (_ *Cache, broken chan struct{}) {
	m.t.Cleanup(func() { m.client.Close() })
	starting := Async(func() (*Cache, error) { return m.client.Cache(background, "/a") })
	broken = m.stream()
	return Must(starting(m.t)), broken
}

func TestACacheWarnsAtJeopardyWithoutAnyError(t *testing.T) {
	t.Parallel()
	m, logs := newLoggingMock(t, 2)
	cache, _ := m.cache()
	m.pass(600 * time.Second)
	logs.Await(t, "level=WARN", staleWords, "of=/a")
	Equal(t, cache.Age(), "10m0s")
}

func TestACacheWarnsOnceForEachOutage(t *testing.T) {
	t.Parallel()
	m, logs := newLoggingMock(t, 2)
	cache, broken := m.cache()
	for outage := 1; outage <= 2; outage++ {
		close(broken)
		for _, code := range []Code{ErrNoLeader, ErrNoAnswer} {
			next := Receive(t, m.watching)
			m.pass(time.Second)
			next.respond(503, refusal(code, true, false))
		}
		broken = m.stream()
		Equal(t, logs.Count(staleWords), outage)
		Eventually(t, "the recovery", func() bool { return cache.Age() == 0 })
	}
}

func TestACopyWarnsWhenItsOwnSessionExpires(t *testing.T) {
	m, logs := newLoggingMock(t, 2)
	starting := Async(func() (*Discovery, error) { return NewGroup(m.Session, "g").Discover(background) })
	m.stream()
	discovery := Must(starting(t))
	m.end(ErrSessionEnded.because("expired"))
	Receive(t, discovery.done)
	Equal(t, logs.Count(staleWords, "its session has ended"), 1)
}
