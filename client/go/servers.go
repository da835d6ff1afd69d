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
)

// learnedServers has the endpoints that [Config.LearnServers] adds. Another cluster can get the address of such a
// server. So the client retires one that its cluster no longer lists, or that reports another cluster's id.
type learnedServers struct {
	// all begins with the configured endpoints. It never shrinks, because requests name a server by its place.
	// A configured endpoint fills the place of a retired server, until a new server takes it.
	all atomic.Pointer[[]string]
	// cluster is the id that a configured endpoint has last reported.
	cluster atomic.Value
	// changing is held during a change of all.
	changing sync.Mutex
	// mu is held during a search, and protects the times below.
	mu sync.Mutex
	// succeeded is the start of the last complete search, and ended is the end of the last search.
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

// keepLearning searches for servers while the session lasts. Each move starts a search, because its cause can be that
// the servers are being replaced.
func (s *Session) keepLearning() {
	var moved time.Time
	for link := s.currentLink(); s.ctx.Err() == nil; {
		pause := retry.Jitter(s.timeout)
		if isPostponed := s.client.searchIfDue(s.ctx, link, moved); isPostponed {
			pause = searchPause
		}
		if !s.sleep(link.ctx, pause) {
			link, moved = s.currentLink(), time.Now()
		}
	}
}

// searchIfDue searches, unless any session has done so recently, and since the given move.
func (c *Client) searchIfDue(ctx context.Context, at *link, moved time.Time) (isPostponed bool) {
	learned := &c.learned
	if !learned.mu.TryLock() {
		return true
	}
	defer learned.mu.Unlock()
	if learned.succeeded.After(moved) && time.Since(learned.succeeded) < learnEvery {
		return false
	}
	if time.Since(learned.ended) < searchPause {
		return true
	}
	if began := time.Now(); c.searchLocked(ctx, at) {
		learned.succeeded = began
	}
	learned.ended = time.Now()
	return false
}

// searchLocked makes the learned servers those that the link's server lists. It reports whether the search is complete.
func (c *Client) searchLocked(ctx context.Context, at *link) bool {
	via := c.newTransport()
	defer via.CloseIdleConnections()
	source := c.endpoints()[at.server]
	// If this server is silent, the search at the session's next server must not wait for it.
	cluster, err := c.identify(at.ctx, via, source)
	if err != nil {
		return false
	}
	var listed, added []string
	for _, server := range cluster.Servers {
		endpoint := cluster.endpointAt(server.Address, source)
		if listed = append(listed, endpoint); endpoint == source || !c.isLearned(endpoint) {
			continue
		}
		// The address can be private, or have another listener at that port.
		other, err := c.identify(ctx, via, endpoint)
		switch {
		case ctx.Err() != nil:
			return false
		case slices.Contains(c.endpoints(), endpoint):
			// A server that is only down stays.
		case err == nil && other.Server == server.ID:
			added = append(added, endpoint)
		default:
			c.warn("cannot use a server of the cluster", "server", server.ID, "endpoint", endpoint)
		}
	}
	c.replaceLearned(func(endpoint string) bool { return !slices.Contains(listed, endpoint) }, added...)
	return true
}

// identify returns the description of a server of the client's cluster. A configured endpoint defines that cluster.
// Any other endpoint must report the same id, or is retired.
func (c *Client) identify(ctx context.Context, via *http.Transport, endpoint string) (answer whoami, _ *Error) {
	result := c.send(ctx, via, 0, request{method: "GET", path: "/v1/whoami", endpoint: endpoint}, c.config.ConnectTimeout)
	switch {
	case result.status == 0:
		return answer, result.err
	case result.decode(&answer) != nil || answer.Cluster == "":
		return answer, unusable("%s has answered with status %d, and without the id of its cluster", endpoint, result.status)
	case answer.Cluster == c.learned.cluster.Load():
	case c.isLearned(endpoint):
		c.replaceLearned(func(other string) bool { return other == endpoint })
		return answer, unusable("%s belongs to another cluster", endpoint)
	default:
		c.learned.cluster.Store(answer.Cluster)
		c.replaceLearned(c.isLearned)
	}
	return answer, nil
}

// unusable returns a failure that concerns only one endpoint, so that the client tries the others.
func unusable(format string, arguments ...any) *Error {
	failure := ErrNoServerReachable.because(format, arguments...)
	failure.Retryable = true
	return failure
}

// replaceLearned retires learned servers, and gives the free places to new ones.
func (c *Client) replaceLearned(isRetired func(endpoint string) bool, added ...string) {
	c.learned.changing.Lock()
	defer c.learned.changing.Unlock()
	configured, all := c.config.Endpoints, slices.Clone(c.endpoints())
	for place := len(configured); place < len(all); place++ {
		if isRetired(all[place]) {
			all[place] = configured[place%len(configured)]
		}
		if !c.isLearned(all[place]) && len(added) > 0 {
			all[place], added = added[0], added[1:]
		}
	}
	all = append(all, added...)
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
	err = s.fetch(ctx, "/v1/whoami", nil).decode(&answer).plain()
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
