package folkmoot

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
)

func TestAHeartbeatSaysWhatTheSessionHasSeen(t *testing.T) {
	m := newMock(t, 2)
	for _, step := range []struct{ sent, returned string }{{"", "9"}, {"9", "8"}, {"9", ""}, {"9", ""}} {
		m.beatNow.raise()
		beat := Receive(t, m.beats)
		Equal(t, beat.header.Get(seenHeader), step.sent)
		beat.respond(200, "{"+mockTerms+"}", seenHeader, step.returned)
	}
	result := Async(func() (response, error) {
		return m.attempt(m.ctx, newRequest("POST", "/write", object{}), Patience), nil
	})
	Receive(t, m.others).respond(200, "{}", seenHeader, "12")
	Must(result(t))
	Equal(t, m.seen.Load(), 12)
}

func TestBehindOneAddressAWaitLeavesASilentServer(t *testing.T) {
	m := newMock(t, 1, func(c *Client) { c.eventQuiet = eventQuiet })
	m.seen.raise(1)
	go m.poll(m.ctx, "/waits/1", false)
	for range 2 {
		Equal(t, Receive(t, m.others).line, "GET /waits/1?wait_ms=2000")
	}
}

func TestAnOpeningOutlastsTheBeginningOfTheNext(t *testing.T) {
	var attempts atomic.Int64
	second := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch attempts.Add(1) {
		case 1:
			<-second
			fmt.Fprint(w, `{"session":"7.secret","id":7,"timeout_ms":900000,"next_request":1,`+mockTerms+`}`)
		case 2:
			close(second)
		}
	}))
	defer server.Close()
	config := Config{ConnectTimeout: Patience}
	// Each endpoint gets its share of the time.
	for range 60 {
		config.Endpoints = append(config.Endpoints, server.URL)
	}
	session := Must(Must(New(config)).NewSession(background))
	defer session.CloseNow()
	Equal(t, session.ID(), 7)
}
