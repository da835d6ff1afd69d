package folkmoot

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
)

// neighbours are four mock servers, whose ids are their places. The client has only the first as its endpoint, and
// searches only when the test does.
type neighbours struct {
	t         *testing.T
	client    *Client
	endpoints []string

	mu       sync.Mutex
	listed   []int
	clusters [4]string
	stale    []int
	// isGarbled makes the responses of the first server unreadable.
	isGarbled bool
	// awaited is a server that must get a request before the first one opens sessions, or else 0.
	awaited  int
	openedAt []int
}

func newNeighbours(t *testing.T) *neighbours {
	n := &neighbours{t: t, clusters: [4]string{"ours", "ours", "ours", "ours"}}
	n.mu.Lock()
	defer n.mu.Unlock()
	for id := range n.clusters {
		listener := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { n.serve(id, w, r) }))
		t.Cleanup(listener.Close)
		n.endpoints = append(n.endpoints, listener.URL)
	}
	n.client = Must(New(Config{Endpoints: n.endpoints[:1], ConnectTimeout: Patience}))
	return n
}

func (n *neighbours) serve(id int, w http.ResponseWriter, r *http.Request) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if id == n.awaited {
		n.awaited = 0
	}
	if slices.Contains(n.stale, id) {
		w.Header().Set("Folkmoot-Stale", "true")
	}
	switch {
	case id == 0 && n.isGarbled:
	case id == 0 && n.awaited != 0:
		w.WriteHeader(http.StatusServiceUnavailable)
	case r.URL.Path == "/v1/sessions":
		n.openedAt = append(n.openedAt, id)
		fmt.Fprint(w, `{"session":"7.secret","id":7,"timeout_ms":900000,"next_request":1,`+mockTerms+`}`)
	case r.URL.Path != "/v1/whoami":
		fmt.Fprint(w, "{"+mockTerms+"}")
	case n.clusters[id] == "":
		w.WriteHeader(http.StatusUnauthorized)
		fmt.Fprint(w, refusal(ErrUnauthenticated, false, false))
	default:
		var servers []string
		for _, other := range n.listed {
			servers = append(servers, fmt.Sprintf(`{"id":%d,"address":%q}`, other, strings.TrimPrefix(n.endpoints[other], "http://")))
		}
		fmt.Fprintf(w, `{"server":%d,"cluster":%q,"servers":[%s]}`, id, n.clusters[id], strings.Join(servers, ","))
	}
}

// move puts servers into a cluster. With an empty id, they refuse to describe themselves.
func (n *neighbours) move(cluster string, ids ...int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, id := range ids {
		n.clusters[id] = cluster
	}
}

// isolate sets the servers that have lost their leader.
func (n *neighbours) isolate(ids ...int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stale = ids
}

// search reports whether a search at this place succeeds, while all servers list these ids.
func (n *neighbours) search(place int, listed ...int) bool {
	n.mu.Lock()
	n.listed = listed
	n.mu.Unlock()
	return n.client.searchLocked(background, &link{server: place, ctx: background}, func(check func()) bool { check(); return true })
}

func (n *neighbours) expect(ids ...int) {
	n.t.Helper()
	var used []int
	for _, endpoint := range n.client.endpoints() {
		used = append(used, slices.Index(n.endpoints, endpoint))
	}
	Equal(n.t, used, ids)
}

func TestAnUnlistedServerIsRetiredUnlessItStillServesTheCluster(t *testing.T) {
	n := newNeighbours(t)
	n.search(0, 0, 1, 2)
	n.expect(0, 1, 2)
	n.search(1, 1)
	n.expect(0, 1, 2)
	n.isolate(2)
	n.search(1, 1)
	n.expect(0, 1, 0)
	n.search(1, 1, 3)
	n.expect(0, 1, 3)
	n.move("", 3)
	n.search(1, 1)
	n.expect(0, 1, 0)
}

func TestAStaleOrEmptyListRetiresNothingAndIsNoSuccess(t *testing.T) {
	n := newNeighbours(t)
	Equal(t, n.search(0, 0, 1, 2), true)
	n.move("", 1, 2)
	Equal(t, n.search(0), false)
	n.isolate(0)
	Equal(t, n.search(0, 0, 3), false)
	n.expect(0, 1, 2, 3)
}

func TestAnOpeningReportsThatALearnedServerRefusesTheCredential(t *testing.T) {
	n := newNeighbours(t)
	n.search(0, 0, 1)
	n.move("", 1)
	n.mu.Lock()
	n.isGarbled = true
	n.mu.Unlock()
	Is(t, second(n.client.NewSession(background)), ErrUnauthenticated)

	refused, other := ErrAccessDenied.because("refused"), ErrNoAnswer.because("slow")
	Equal(t, notOpened(background, []*Error{refused, other}).Code, ErrAccessDenied)
}

func TestALearnedServerOfAnotherClusterTeachesNothingAndIsRetired(t *testing.T) {
	n := newNeighbours(t)
	n.search(0, 0, 1, 2)
	n.move("theirs", 1, 3)
	Equal(t, n.search(1, 1, 3), false)
	n.expect(0, 0, 2)
}

func TestASearchRetiresAListedServerOnlyForAnotherID(t *testing.T) {
	n := newNeighbours(t)
	n.search(0, 0, 1, 2)
	n.move("theirs", 1)
	n.move("", 2)
	n.search(0, 0, 1, 2)
	n.expect(0, 0, 2)
}

func TestAConfiguredEndpointDefinesTheCluster(t *testing.T) {
	n := newNeighbours(t)
	n.search(0, 0, 1, 2)
	n.move("restored", 0, 3)
	n.move("", 2)
	n.search(0, 0, 1, 2, 3)
	n.expect(0, 3, 0)
}

func TestNoSessionIsOpenedAtALearnedServerWithoutTheIDOfTheCluster(t *testing.T) {
	for _, cluster := range []string{"theirs", ""} {
		n := newNeighbours(t)
		n.search(0, 0, 1)
		n.move(cluster, 1)
		n.mu.Lock()
		n.awaited = 1
		n.mu.Unlock()
		Must(n.client.NewSession(background)).CloseNow()
		n.mu.Lock()
		isMisled := slices.Contains(n.openedAt, 1)
		n.mu.Unlock()
		Equal(t, isMisled, false)
	}
}

func TestASessionIsOpenedAtALearnedServerOfTheCluster(t *testing.T) {
	n := newNeighbours(t)
	n.search(0, 0, 1)
	n.mu.Lock()
	// The third server gets no request, so the first opens no session.
	n.awaited = 2
	n.mu.Unlock()
	Must(n.client.NewSession(background)).CloseNow()
}
