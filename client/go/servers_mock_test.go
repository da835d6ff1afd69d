package folkmoot

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// learningMock is a mock whose client knows only the first servers, and searches for the others.
type learningMock struct {
	*mock
	endpoints []string
}

func newLearningMock(t *testing.T, servers, known int, changes ...func(*Client)) (m learningMock) {
	m.mock = newMock(t, servers, append(changes, func(c *Client) {
		m.endpoints = c.config.Endpoints
		c.config.Endpoints, c.config.LearnServers = m.endpoints[:known], true
	})...)
	return m
}

// describe answers the next request of a search.
func (m learningMock) describe() {
	m.t.Helper()
	var servers []string
	for id, endpoint := range m.endpoints {
		servers = append(servers, fmt.Sprintf(`{"id":%d,"address":%q}`, id, strings.TrimPrefix(endpoint, "http://")))
	}
	e := m.expect(0, "/v1/whoami")
	Equal(m.t, e.header.Get(clusterHeader), "")
	e.respond(200, fmt.Sprintf(`{"server":%d,"cluster":"ours","servers":[%s]}`, e.server, strings.Join(servers, ",")))
}

// learnOne completes a search that finds one more server.
func (m learningMock) learnOne() {
	m.t.Helper()
	m.describe()
	m.describe()
	Eventually(m.t, "the new server", func() bool { return len(m.client.endpoints()) == len(m.endpoints) })
}

func TestASessionThatPollsBeginsToProbeWhenItLearnsASecondServer(t *testing.T) {
	m := newLearningMock(t, 2, 1, quickProbes)
	m.watch()
	m.learnOne()
	Receive(t, m.probes)
}

func TestOnlyRequestsToALearnedServerNameTheCluster(t *testing.T) {
	m := newLearningMock(t, 2, 1)
	m.learnOne()
	Async(func() (response, error) { return m.fetch(background, "/v1/nodes/a", nil), nil })
	named := map[int]string{}
	for range 2 {
		e := m.expect(0, "/v1/nodes/a")
		named[e.server] = e.header.Get(clusterHeader)
		e.respond(503, refusal(ErrNoServerReachable, true, false))
	}
	Equal(t, named, map[int]string{0: "", 1: "ours"})
}

func TestTheNextSessionRepeatsAnInterruptedSearch(t *testing.T) {
	m := newLearningMock(t, 2, 1)
	m.describe()
	m.expect(0, "/v1/whoami")
	m.CloseNow()
	// A session skips its search while another one runs.
	Eventually(t, "the end of the search", m.client.learned.mu.TryLock)
	m.client.learned.mu.Unlock()

	defer Must(m.client.NewSession(background)).CloseNow()
	m.learnOne()
}

func TestAWatchAsksAServerThatWasLearnedLaterForLostEvents(t *testing.T) {
	m := newLearningMock(t, 3, 2)
	result := Async(func() (*Watch, error) { return m.Watch(background, "/a") })
	first := Receive(t, m.watching)
	m.learnOne()
	asked := map[int]bool{first.server: true}
	first.respond(410, refusal(ErrCompacted, false, false))
	for range 2 {
		e := Receive(t, m.watching)
		asked[e.server] = true
		e.respond(410, refusal(ErrCompacted, false, false))
	}
	Is(t, second(result(t)), ErrCompacted)
	Equal(t, len(asked), 3)
}

func TestAMoveStartsASearchAfterAShortPause(t *testing.T) {
	t.Parallel()
	m := newLearningMock(t, 3, 2)
	all := m.endpoints
	m.endpoints = all[:2]
	beforeFirstEnd := time.Now()
	m.describe()
	Eventually(t, "the first list", func() bool { return m.client.learned.all.Load() != nil })

	// The server of the second search is silent, which must not delay the third.
	m.move(m.currentLink(), m.currentLink().server+1)
	Equal(t, m.expect(0, "/v1/whoami").server, m.currentLink().server)
	m.move(m.currentLink(), m.currentLink().server+1)
	m.endpoints = all
	m.learnOne()
	took := time.Since(beforeFirstEnd)
	Equal(t, []bool{took >= 2*searchPause, took < m.client.config.ConnectTimeout}, []bool{true, true})
}

func TestAServerThatHangsDelaysNeitherOtherServersNorTheNextSearch(t *testing.T) {
	t.Parallel()
	m := newLearningMock(t, 3, 1, func(c *Client) { c.config.ConnectTimeout = time.Hour })
	m.describe()
	for range 2 {
		if e := m.expect(0, "/v1/whoami"); e.server == 2 {
			e.respond(200, `{"server":2,"cluster":"ours"}`)
		}
	}
	Eventually(t, "the new server", func() bool { return m.client.serverCount() == 2 })
	m.move(m.currentLink(), 1)
	Equal(t, m.expect(0, "/v1/whoami").server, 2)
}

func TestAFailoverSkipsThePlacesOfRetiredServers(t *testing.T) {
	t.Parallel()
	m := newMock(t, 2, func(c *Client) {
		all := c.config.Endpoints
		c.config.Endpoints = all[:1]
		c.learned.all.Store(&[]string{all[0], all[0], all[0], all[1]})
	})
	Equal(t, [][]int{m.client.round(0), m.client.round(2), m.client.round(3)}, [][]int{{0, 3}, {0, 3}, {3, 0}})
	alternate := func(next func() *exchange) *exchange {
		e := next()
		for range 2 {
			last := e.server
			e.respond(503, refusal(ErrNoAnswer, true, false))
			e = next()
			Equal(t, e.server, 1-last)
		}
		return e
	}
	m.beatNow.raise()
	m.renew(alternate(func() *exchange { return Receive(t, m.beats) }), "")
	Async(func() (response, error) { return m.fetch(background, "/v1/nodes/a", nil), nil })
	alternate(func() *exchange { return m.expect(0, "/v1/nodes/a") })
	Async(func() (*Watch, error) { return m.Watch(background, "/a") })
	alternate(func() *exchange { return Receive(t, m.watching) })
}
