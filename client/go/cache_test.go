package folkmoot

import (
	"context"
	"testing"
	"time"
)

func TestACacheAgesUntilItHasReadItsSubtreeAgain(t *testing.T) {
	m := newMock(t, 2)
	m.answersBeats.Store(true)
	starting := Async(func() (*Cache, error) { return m.client.Cache(background, "/a") })
	Receive(t, m.watching).respond(200, `event: snapshot
data: {"zxid":5,"last":true,"changes":[{"path":"/a","change":"is"},{"path":"/a/x","change":"is"}]}

event: transaction
data: {"zxid":6,"changes":[{"path":"/a/x","change":"deleted"},{"path":"/a/y","change":"created"}]}

`)
	cache := Must(starting(t))
	defer cache.Close()
	for range 2 {
		Receive(t, m.watching).respond(410, refusal(ErrCompacted, false, false))
	}

	// The session is active, but the copy is still the old one.
	again := Receive(t, m.watching)
	m.pass(time.Minute)
	Equal(t, cache.Age(), time.Minute)
	Equal(t, cache.View(), CacheView{6, map[string]CachedNode{"/a": {}, "/a/y": {}}})
	again.respond(200, `event: snapshot
data: {"zxid":9,"last":true,"changes":[{"path":"/a","change":"is","version":3}]}

`)
	Receive(t, m.watching).respond(403, refusal(ErrAccessDenied, false, false))
	again = Receive(t, m.watching)
	Is(t, cache.Err(), nil)
	refused := cache.Age()
	m.pass(time.Second)
	Equal(t, cache.Age(), refused+time.Second)
	Equal(t, cache.View(), CacheView{9, map[string]CachedNode{"/a": {Version: 3}}})
	again.respond(200, "event: snapshot\ndata: {\"zxid\":12,\"last\":true}\n\n")
	Eventually(t, "the restored permission", func() bool { return cache.Zxid() == 12 })
	m.client.Close()
	Receive(t, cache.done)
	Is(t, cache.Err(), ErrSessionEnded)
}

func TestTheStartOfACacheEndsWithItsContext(t *testing.T) {
	m := newMock(t, 1)
	defer m.client.Close()
	ctx, cancel := context.WithCancel(background)
	starting := Async(func() (*Cache, error) { return m.client.Cache(ctx, "/a") })
	Receive(t, m.watching)
	cancel()
	_, err := starting(t)
	Is(t, err, context.Canceled)
}
