package folkmoot

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

const treeBeginning = `{"zxid":7,"nodes":[{"path":"/a"}`

func (m *mock) getTree() func(*testing.T) (Nodes, error) {
	return Async(func() (Nodes, error) { return m.GetTree(background, "/a") })
}

func sendNow(w http.ResponseWriter, text string) {
	fmt.Fprint(w, text)
	w.(http.Flusher).Flush()
}

func TestALargeReadOutlastsItsTimeoutsWhileItArrives(t *testing.T) {
	t.Parallel()
	const timeout = 2 * time.Second
	m := newMock(t, 1, func(c *Client) { c.config.RequestTimeout = timeout })
	// Behind a balancer, an attempt may be silent for a fifth of this.
	m.timeout = 5 * timeout
	result := m.getTree()
	m.expect(0, "/v1/tree/a").answer <- func(w http.ResponseWriter) {
		sendNow(w, treeBeginning)
		for began := time.Now(); time.Since(began) < timeout*3/2; time.Sleep(timeout / 100) {
			sendNow(w, " ")
		}
		sendNow(w, "]}")
	}
	Equal(t, len(Must(result(t)).Nodes), 1)
}

func TestALargeReadThatStallsTimesOut(t *testing.T) {
	t.Parallel()
	m := newMock(t, 1, func(c *Client) { c.config.RequestTimeout = 2 * time.Second })
	result := m.getTree()
	ended := make(chan struct{})
	defer close(ended)
	m.expect(0, "/v1/tree/a").answer <- func(w http.ResponseWriter) {
		sendNow(w, treeBeginning)
		<-ended
	}
	_, err := result(t)
	Is(t, err, ErrNoAnswer, context.DeadlineExceeded)
	Equal(t, errors.Is(err, context.Canceled), false)
}

func TestALargeReadGivesUpIfItsResponsesKeepBreakingOff(t *testing.T) {
	m := newMock(t, 1)
	m.holdsPauses.Store(true)
	result := m.getTree()
	for attempt := range brokenResponsesMax {
		if attempt > 0 {
			Receive(t, m.pauses).end()
		}
		m.expect(0, "/v1/tree/a").answer <- func(w http.ResponseWriter) {
			sendNow(w, treeBeginning)
			panic(http.ErrAbortHandler)
		}
	}
	Is(t, second(result(t)), ErrNoAnswer, errBroken)
}

func TestALargeReadWaitsForAWriteWithAnUnknownOutcome(t *testing.T) {
	m := newMock(t, 1)
	ctx, cancel := context.WithCancel(background)
	written := m.set(ctx, "x")
	m.expect(1, "x")
	cancel()
	written(t)
	_, err := m.GetTree(brief(t), "/a")
	Equal(t, strings.Contains(err.Error(), errUnsettled.Message), true)
	go m.GetMany(background, []string{"/a"}, WithStale())
	m.expect(0, `"stale":true`)
}
