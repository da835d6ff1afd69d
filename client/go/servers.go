package folkmoot

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

const (
	// learnEvery is the time between two searches for the cluster's servers, unless a session moves.
	learnEvery = time.Minute
	// searchPause is the least time between two searches, so that a flapping link causes few of them.
	searchPause = time.Second
	// staleHeader marks the response of a server that has lost its leader.
	staleHeader = "Folkmoot-Stale"
	// clusterHeader names the only cluster that may execute a request.
	clusterHeader = "Folkmoot-Cluster"
	whoamiPath    = "/v1/whoami"
)

// learnedServers has the endpoints that [Config.LearnServers] adds. Another cluster can get the address of such a
// server. So the client retires one that has left its cluster, or that reports another cluster's id.
type learnedServers struct {
	// all begins with the configured endpoints. It never shrinks, because requests name a server by its place.
	// A configured endpoint fills the place of a retired server, until a new server takes it.
	all atomic.Pointer[[]string]
	// cluster is the id that a configured endpoint has last reported.
	cluster atomic.Value
	// changing is held during a change of all.
	changing sync.Mutex
	// isInterrupted is true if the end of a session has cancelled a check, so that the search must be repeated.
	isInterrupted atomic.Bool
	// mu is held while a search asks for the list, and protects the times below.
	mu sync.Mutex
	// succeeded is the start of the last search with a current list, and ended is the end of the last request for one.
	succeeded, ended time.Time
}

// whoami is a server's description of itself and its cluster.
type whoami struct {
	Server  uint64
	Cluster string
	Servers []struct {
		ID      uint64
		Address string
	}
	// isStale is true if the server has lost its leader. It may have been replaced, and then keeps its old list.
	isStale bool
}

func (c *Client) endpoints() []string {
	if all := c.learned.all.Load(); all != nil {
		return *all
	}
	return c.config.Endpoints
}

func (c *Client) isLearned(endpoint string) bool {
	return !slices.Contains(c.config.Endpoints, endpoint)
}

// clusterFor returns the cluster that a request names, or "". Another cluster can take over a learned address between
// two searches, and then refuses the request. A search names none, because it needs that cluster's id.
func (c *Client) clusterFor(endpoint string, r request) string {
	isSearch := r.path == whoamiPath && r.endpoint != ""
	if isSearch || !c.isLearned(endpoint) {
		return ""
	}
	cluster, _ := c.learned.cluster.Load().(string)
	return cluster
}

// round returns the places of all servers in the order of a failover, beginning with the given one. It omits the places
// of retired servers, because a configured endpoint that hangs would cost a timeout at each of them.
func (c *Client) round(first int) []int {
	configured := len(c.config.Endpoints)
	var places []int
	for place, endpoint := range c.endpoints() {
		if place < configured || c.isLearned(endpoint) {
			places = append(places, place)
		}
	}
	start := slices.Index(places, first)
	if start < 0 {
		// Begin with the configured endpoint that fills the place.
		start = first % configured
	}
	return slices.Concat(places[start:], places[:start])
}

func (c *Client) serverCount() int { return len(c.round(0)) }

func (c *Client) serverAfter(server int) int {
	round := c.round(server)
	return round[1%len(round)]
}

// keepLearning searches for servers while the session lasts. Each move starts a search, because its cause can be that
// the servers are being replaced.
func (s *Session) keepLearning() {
	var moved time.Time
	for link := s.currentLink(); s.ctx.Err() == nil; {
		pause := retry.Jitter(s.timeout)
		if isPostponed := s.searchIfDue(link, moved); isPostponed {
			pause = searchPause
		}
		if !s.sleep(link.ctx, pause) {
			link, moved = s.currentLink(), time.Now()
		}
	}
}

// searchIfDue searches, unless any session has done so recently, and since the given move.
func (s *Session) searchIfDue(at *link, moved time.Time) (isPostponed bool) {
	learned := &s.client.learned
	if !learned.mu.TryLock() {
		return true
	}
	defer learned.mu.Unlock()
	if learned.isInterrupted.Swap(false) {
		learned.succeeded = time.Time{}
	}
	if learned.succeeded.After(moved) && time.Since(learned.succeeded) < learnEvery {
		return false
	}
	if time.Since(learned.ended) < searchPause {
		return true
	}
	if began := time.Now(); s.client.searchLocked(s.ctx, at, s.spawn) {
		learned.succeeded = began
	}
	learned.ended = time.Now()
	return false
}

// searchLocked asks the link's server for its list, and reports whether that is current. It spawns a check of each
// server, and waits for none: a server that hangs must delay neither the other checks nor the next search.
func (c *Client) searchLocked(ctx context.Context, at *link, spawn func(task func()) bool) bool {
	via := c.newTransport()
	defer via.CloseIdleConnections()
	source := c.endpoints()[at.server]
	// If this server is silent, the search at the session's next server must not wait for it.
	cluster, err := c.identify(at.ctx, via, source)
	if err != nil {
		return false
	}
	isCurrent := !cluster.isStale && len(cluster.Servers) > 0
	check := func(endpoint string, apply func(answer whoami, isOurs bool)) {
		if endpoint != source && c.isLearned(endpoint) && !spawn(func() { c.checkServer(ctx, endpoint, apply) }) {
			c.learned.isInterrupted.Store(true)
		}
	}
	var listed []string
	for _, server := range cluster.Servers {
		endpoint := cluster.endpointAt(server.Address, source)
		listed = append(listed, endpoint)
		// The address can be private, or have another listener at that port.
		check(endpoint, func(answer whoami, isOurs bool) {
			switch {
			case slices.Contains(c.endpoints(), endpoint):
				// A server that is only down stays.
			case isOurs && answer.Server == server.ID:
				c.addLearned(endpoint)
			case isCurrent:
				c.warn("cannot use a server of the cluster", "server", server.ID, "endpoint", endpoint)
			}
		})
	}
	for _, endpoint := range c.endpoints() {
		if !isCurrent || slices.Contains(listed, endpoint) {
			continue
		}
		// A replaced server needs some time to detect that it has lost its leader, so even this list can be old.
		check(endpoint, func(answer whoami, isOurs bool) {
			if !isOurs || answer.isStale {
				c.retire(endpoint)
			}
		})
	}
	return isCurrent
}

// checkServer passes a server's description to apply, unless the context ends first.
func (c *Client) checkServer(ctx context.Context, endpoint string, apply func(answer whoami, isOurs bool)) {
	via := c.newTransport()
	defer via.CloseIdleConnections()
	answer, err := c.identify(ctx, via, endpoint)
	if ctx.Err() != nil {
		c.learned.isInterrupted.Store(true)
		return
	}
	apply(answer, err == nil)
}

// identify returns the description of a server of the client's cluster. A configured endpoint defines that cluster.
// Any other endpoint must report the same id, or is retired.
func (c *Client) identify(ctx context.Context, via *http.Transport, endpoint string) (answer whoami, _ *Error) {
	result := c.send(ctx, via, 0, request{method: "GET", path: whoamiPath, endpoint: endpoint}, c.config.ConnectTimeout)
	answer.isStale = result.header.Get(staleHeader) != ""
	switch {
	case result.status == 0 || result.status == http.StatusUnauthorized || result.status == http.StatusForbidden:
		return answer, result.err
	case result.decode(&answer) != nil || answer.Cluster == "":
		return answer, unusable("%s has answered with status %d, and without the id of its cluster", endpoint, result.status)
	case answer.Cluster == c.learned.cluster.Load():
	case c.isLearned(endpoint):
		c.retire(endpoint)
		return answer, unusable("%s belongs to another cluster", endpoint)
	default:
		c.learned.cluster.Store(answer.Cluster)
		c.retire(c.endpoints()...)
	}
	return answer, nil
}

// unusable returns a failure that concerns only one endpoint, so that the client tries the others.
func unusable(format string, arguments ...any) *Error {
	failure := ErrNoServerReachable.because(format, arguments...)
	failure.Retryable = true
	return failure
}

// retire frees the places of the learned servers among these endpoints.
func (c *Client) retire(endpoints ...string) {
	c.learned.changing.Lock()
	defer c.learned.changing.Unlock()
	configured, all := c.config.Endpoints, slices.Clone(c.endpoints())
	for place := len(configured); place < len(all); place++ {
		if slices.Contains(endpoints, all[place]) {
			all[place] = configured[place%len(configured)]
		}
	}
	c.learned.all.Store(&all)
}

// addLearned gives a server the first free place. The checks of two searches can both add it.
func (c *Client) addLearned(endpoint string) {
	c.learned.changing.Lock()
	defer c.learned.changing.Unlock()
	all := slices.Clone(c.endpoints())
	if slices.Contains(all, endpoint) {
		return
	}
	place := len(c.config.Endpoints)
	for place < len(all) && c.isLearned(all[place]) {
		place++
	}
	if place < len(all) {
		all[place] = endpoint
	} else {
		all = append(all, endpoint)
	}
	c.learned.all.Store(&all)
}

// ClusterID returns the id of the cluster. A store must record it with its data, and refuse to start in another
// cluster, whose tokens and replicas have nothing to do with that data. It uses [Client.Session].
func (c *Client) ClusterID(ctx context.Context) (string, error) {
	s, err := c.Session(ctx)
	if err != nil {
		return "", err
	}
	var answer whoami
	err = s.fetch(ctx, whoamiPath, nil).decode(&answer).plain()
	return answer.Cluster, err
}

// endpointAt returns the endpoint of the server with this address for clients. source has sent the description.
// Either all servers serve HTTP at their ports for clients, or they all use one other port.
func (w whoami) endpointAt(address, source string) string {
	endpoint, err := url.Parse(source)
	if err != nil {
		return source
	}
	host, port, _ := net.SplitHostPort(address)
	for _, server := range w.Servers {
		if _, own, _ := net.SplitHostPort(server.Address); server.ID == w.Server && own != endpoint.Port() {
			port = endpoint.Port()
		}
	}
	// An endpoint without a port has that of its scheme.
	endpoint.Host = strings.TrimSuffix(net.JoinHostPort(host, port), ":")
	return endpoint.String()
}
