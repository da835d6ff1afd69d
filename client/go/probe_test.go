package folkmoot

import (
	"fmt"
	"net/http"
	"testing"
	"time"
)

func quickProbes(c *Client) { c.eventQuiet = 20 * time.Millisecond }

// answerProbesAt answers the probes at one server, until that server gets another request from the queue.
func (m *mock) answerProbesAt(server int, queue chan *exchange) *exchange {
	m.t.Helper()
	for deadline := time.After(Patience); ; {
		select {
		case e := <-m.probes:
			if e.server == server {
				e.respond(200, "")
			}
		case e := <-queue:
			if e.server == server {
				return e
			}
		case <-deadline:
			m.t.Fatal("the session has not moved")
		}
	}
}

func TestAWatcherOrWaiterLeavesASilentServerBetweenHeartbeats(t *testing.T) {
	for name, listen := range map[string]func(*mock){
		"node": func(m *mock) { m.watch() },
		"map":  func(m *mock) { go NewGroup(m.Session, "g").Router(background) },
		"wait": func(m *mock) { go m.poll(m.ctx, "/waits/1", false) },
	} {
		t.Run(name, func(t *testing.T) {
			m := newMock(t, 3, quickProbes)
			// This heartbeat hangs too, and so does the next server.
			m.beat()
			listen(m)
			alive, queue := (m.home+2)%3, m.watching
			if name == "wait" {
				queue = m.others
			}
			m.answerProbesAt(alive, m.beats)
			m.answerProbesAt(alive, queue)
		})
	}
}

func TestASessionStaysIfNoOtherServerAnswersFirst(t *testing.T) {
	m := newMock(t, 2)
	link := m.currentLink()
	probed := Async(func() (time.Duration, error) { return m.probe(link, time.Millisecond, nil), nil })
	for _, e := range []*exchange{Receive(t, m.probes), Receive(t, m.probes)} {
		if e.server == link.server {
			e.respond(200, "")
		}
	}
	Must(probed(t))
	Equal(t, m.currentLink() == link, true)
}

func TestARenewalEndsAProbe(t *testing.T) {
	m := newMock(t, 2)
	link, renewed := m.currentLink(), make(chan struct{})
	close(renewed)
	Equal(t, m.probe(link, time.Hour, renewed), time.Hour/2)
	Equal(t, m.currentLink() == link, true)
}

func TestBehindOneAddressStreamsAskForSignsOfLife(t *testing.T) {
	m := newMock(t, 1, func(c *Client) { c.eventQuiet = eventQuiet })
	e := m.watch()
	Equal(t, e.header.Get(commentHeader), 2000)
	e.answer <- func(w http.ResponseWriter) {
		w.Header().Set(commentHeader, "2000")
		fmt.Fprint(w, progress)
		w.(http.Flusher).Flush()
		<-m.Done()
	}
	Receive(t, m.watching)
}

func TestAStreamApartFromItsSessionAsksForSignsOfLife(t *testing.T) {
	m := newMock(t, 3)
	e := m.watch()
	Equal(t, e.header.Get(commentHeader), "")
	e.respond(200, progress)
	Equal(t, Receive(t, m.watching).header.Get(commentHeader) != "", true)
}
