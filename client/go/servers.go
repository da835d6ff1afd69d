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

// learnEvery is the time between two searches for the cluster's servers.
const learnEvery = time.Minute

// learnedServers has the endpoints that [Config.LearnServers] adds.
type learnedServers struct {
	// all begins with the configured endpoints. It never shrinks, because requests name a server by its place.
	all atomic.Pointer[[]string]
	// mu is held during a search, and protects the rest.
	mu        sync.Mutex
	succeeded time.Time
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

// keepLearning searches for servers while the session lasts, unless another session has just done so.
func (s *Session) keepLearning() {
	for learned := &s.client.learned; ; {
		if learned.mu.TryLock() {
			if time.Since(learned.succeeded) >= learnEvery && s.learnLocked() {
				learned.succeeded = time.Now()
			}
			learned.mu.Unlock()
		}
		if !s.sleep(s.ctx, retry.Jitter(s.timeout)) {
			return
		}
	}
}

// learnLocked adds the servers that the session's server lists. It reports whether that one has answered.
func (s *Session) learnLocked() bool {
	c := s.client
	via := c.newTransport()
	defer via.CloseIdleConnections()
	known := c.endpoints()
	source := known[s.currentLink().server]
	cluster, isAnswered := c.askWhoami(s.ctx, via, source)
	if !isAnswered {
		return false
	}
	var listed, added []string
	for _, server := range cluster.Servers {
		endpoint := cluster.endpointAt(server.Address, source)
		if listed = append(listed, endpoint); slices.Contains(known, endpoint) {
			continue
		}
		// The address can be private, or have another listener at that port.
		other, isAnswered := c.askWhoami(s.ctx, via, endpoint)
		if s.ctx.Err() != nil {
			return false
		}
		if isAnswered && other.Cluster == cluster.Cluster && other.Server == server.ID {
			added = append(added, endpoint)
		} else {
			c.warn("cannot use a server of the cluster", "server", server.ID, "endpoint", endpoint)
		}
	}
	all := slices.Clone(known)
	// A new server takes the place of a learned one that has left the cluster.
	for place := len(c.config.Endpoints); place < len(all) && len(added) > 0; place++ {
		if !slices.Contains(listed, all[place]) {
			all[place], added = added[0], added[1:]
		}
	}
	all = append(all, added...)
	c.learned.all.Store(&all)
	return true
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

func (c *Client) askWhoami(ctx context.Context, via *http.Transport, endpoint string) (answer whoami, _ bool) {
	r := request{method: "GET", path: "/v1/whoami", endpoint: endpoint}
	err := c.send(ctx, via, 0, r, writePatience).decode(&answer)
	return answer, err == nil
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
