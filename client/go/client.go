// Package folkmoot is the Go client of Folkmoot, a coordination kernel. It uses the HTTP API.
//
// A [Client] takes locks, runs services such as [Client.Lead], and keeps caches, all across the expiry of
// sessions. A [Session] reads, writes and watches nodes, and is the base of the recipes, such as [Lock], and of
// each [Group]. Its writes take effect exactly once, also across failovers.
//
// A [Grant] and a [Partition] are contexts that end before their leases do. Pass them to the work
// that relies on them, and fence that work's writes with [WithGuard].
//
// All handles are safe for concurrent use. The errors of all requests are of the type [*Error].
package folkmoot

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// serverName is the name in the certificates that the cluster's own authority issues to servers.
const serverName = "server.folkmoot.internal"

// Config is the configuration of a [Client]. Only Endpoints is required.
type Config struct {
	// Endpoints are the HTTP listeners of the servers, such as "https://db-1:7201" or
	// "http://127.0.0.1:7201". An endpoint without a scheme uses TLS. One address of a load balancer is
	// enough.
	Endpoints []string
	// TLS has the trusted authorities and the client's certificate: see [ClusterTLS]. With nil, the
	// client trusts the authorities of the system.
	TLS *tls.Config
	// Token is a bearer token of `folkmoot auth token`, in place of a certificate.
	Token string
	// TokenFile is a file with such a token. It is read for each request, so that a renewed token is used.
	TokenFile string
	// SessionTimeout is the silence after which the cluster ends a session. The default is 10 s.
	SessionTimeout time.Duration
	// ConnectTimeout limits the opening of a session. The default is 10 s.
	ConnectTimeout time.Duration
	// RequestTimeout limits each request with its repetitions, but not a wait in the cluster, such as
	// that for a lock. A read of several nodes continues while its response arrives. The default is 30 s.
	RequestTimeout time.Duration
	// Logger receives the failures that no call returns, such as those of heartbeats. With nil, only
	// those of services, shutdowns, overruns, jeopardies, caches, discoveries and routers are logged, to [slog.Default].
	Logger *slog.Logger
	// DialContext opens the connections, for example through a tunnel. The client adds TLS. It can be nil.
	DialContext func(ctx context.Context, network, address string) (net.Conn, error)
	// WrapTransport returns the RoundTripper for all requests, for example to trace them. That should pass each
	// request on to base with its context, and must not buffer responses. It can be nil.
	WrapTransport func(base http.RoundTripper) http.RoundTripper
	// ShutdownTimeout limits how long a whole shutdown waits for the cluster, as for acknowledgements, releases
	// and closes. The time of your work does not count. The sessions are then left to expire. The default is 5 s.
	ShutdownTimeout time.Duration
	// ExitOnOverrun ends the process with status 70 if the work of a service or a [Handler] outlasts its lease.
	// Otherwise the client only logs an error. Neither happens if the program has closed the work's session or client.
	ExitOnOverrun bool
	// LearnServers adds the other servers of the cluster to Endpoints, also those that join later. It suits clients that
	// can reach the addresses that the servers advertise, and needs release 0.1.3 on the servers. Without TLS, any
	// listener at such an address gets the client's token.
	LearnServers bool
}

// ClusterTLS reads the PEM files that `folkmoot init` and `folkmoot auth` create.
//
// With caFile, servers must show their own certificates; with "", ones for their host names that the
// system trusts. certificateFile and keyFile can both be "".
//
// The files are read again, so a renewal needs no restart. A new session uses the present files. An open session keeps
// its certificate until its server accepts the new one for that session, and then replaces its connections. If you
// give the result a GetClientCertificate of your own, sessions keep their connections, and that callback chooses the
// certificate of each new one.
func ClusterTLS(caFile, certificateFile, keyFile string) (*tls.Config, error) {
	config := &tls.Config{}
	if caFile != "" {
		authorities, err := os.ReadFile(caFile)
		if err != nil {
			return nil, ErrConfiguration.because("cannot read the authority: %w", err)
		}
		config.RootCAs, config.ServerName = x509.NewCertPool(), serverName
		if !config.RootCAs.AppendCertsFromPEM(authorities) {
			return nil, ErrConfiguration.because("%s contains no certificate: pass ca.pem", caFile)
		}
		authorityFiles.add(config.RootCAs, &authorityFile{path: caFile, original: authorities, turn: newFileTurn()})
	}
	if certificateFile == "" && keyFile == "" {
		return config, nil
	}
	latest, err := tls.LoadX509KeyPair(certificateFile, keyFile)
	if err != nil {
		return nil, ErrConfiguration.because(
			"cannot use the certificate %q with the key %q: %w", certificateFile, keyFile, err)
	}
	pair := &keyPair{certificateFile: certificateFile, keyFile: keyFile, turn: newFileTurn()}
	pair.latest.Store(&latest)
	config.GetClientCertificate = pair.showPresent
	return config, nil
}

// Client opens sessions with one cluster.
type Client struct {
	config Config
	now    func() instant
	after  func(time.Duration) <-chan time.Time
	exit   func(status int)

	leastCopyPause, eventQuiet time.Duration

	transport http.RoundTripper
	learned   learnedServers
	// lastToken is the last valid content of the token file.
	lastToken atomic.Value
	// ctx ends when the client begins to close.
	ctx    context.Context
	cancel context.CancelFunc
	// shutdown limits the ending steps of the sessions that belong to no service.
	shutdown *shutdown
	// budget is that of the latest shutdown, or nil.
	budget atomic.Pointer[budget]

	mu       sync.Mutex
	sessions map[*Session]struct{}
	shared   *sharedSession
}

// New checks a configuration. It sends nothing: [Client.NewSession] connects.
func New(config Config) (*Client, error) {
	if len(config.Endpoints) == 0 {
		return nil, ErrConfiguration.because(
			"Config.Endpoints is empty: name the servers, such as http://127.0.0.1:7201")
	}
	config.Endpoints = slices.Clone(config.Endpoints)
	for i, endpoint := range config.Endpoints {
		if !strings.Contains(endpoint, "://") {
			endpoint = "https://" + endpoint
		}
		parsed, err := url.Parse(endpoint)
		if err != nil || parsed.Hostname() == "" || parsed.User != nil ||
			strings.ContainsAny(endpoint, "?#") || (parsed.Scheme != "http" && parsed.Scheme != "https") {
			return nil, ErrConfiguration.because(
				"invalid endpoint %q: write https://HOST:PORT or http://HOST:PORT", config.Endpoints[i])
		}
		// `folkmoot dev` prints the address with /v1.
		config.Endpoints[i] = strings.TrimSuffix(strings.TrimRight(endpoint, "/"), "/v1")
	}
	if !fitsHeader(config.Token) {
		return nil, ErrConfiguration.because("Config.Token contains a space or a line break: remove it")
	}
	for _, timeout := range []time.Duration{config.SessionTimeout, config.ConnectTimeout, config.RequestTimeout, config.ShutdownTimeout} {
		if timeout != 0 && timeout < time.Millisecond {
			return nil, ErrConfiguration.because("invalid timeout %v: write one such as 10*time.Second", timeout)
		}
	}
	config.SessionTimeout = cmp.Or(config.SessionTimeout, 10*time.Second)
	config.ConnectTimeout = cmp.Or(config.ConnectTimeout, 10*time.Second)
	config.RequestTimeout = cmp.Or(config.RequestTimeout, 30*time.Second)
	config.ShutdownTimeout = cmp.Or(config.ShutdownTimeout, 5*time.Second)
	c := &Client{
		config: config, now: systemClock, after: time.After, leastCopyPause: leastCopyPause, eventQuiet: eventQuiet,
		sessions: map[*Session]struct{}{}, transport: baseTransport{}, exit: os.Exit,
	}
	if config.TokenFile != "" {
		if config.Token != "" {
			return nil, ErrConfiguration.because("Config has both Token and TokenFile: remove one")
		}
		token, err := readToken(config.TokenFile)
		if err != nil {
			return nil, err
		}
		c.lastToken.Store(token)
	}
	if config.WrapTransport != nil {
		c.transport = config.WrapTransport(c.transport)
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.shutdown = c.newClientShutdown()
	return c, nil
}

var errClientClosed = ErrSessionEnded.because("the client is closed: create another one")

// Close closes all sessions, as [Session.Close] does, and ends all caches, discoveries and routers.
//
// Close does not shut services down: one that still runs loses its session, and usually returns [ErrSessionEnded].
// So end the contexts of your services first, and wait until they have returned.
//
// If no server answers, Close fails after [Config.ShutdownTimeout], and the sessions expire. The time that the
// shutdowns of services have waited in the same outage counts too.
func (c *Client) Close() error {
	c.mu.Lock()
	c.cancel()
	sessions := slices.Collect(maps.Keys(c.sessions))
	c.mu.Unlock()
	for _, session := range sessions {
		session.isClosedByProgram.Store(true)
		session.beginClose()
	}
	var failures []error
	for _, session := range sessions {
		failures = append(failures, session.Close())
	}
	return errors.Join(failures...)
}

// hasLiveSession reports whether a session is open. If its lease has expired, it counts too, because the cluster can
// still have it.
func (c *Client) hasLiveSession() bool {
	c.mu.Lock()
	sessions := slices.Collect(maps.Keys(c.sessions))
	c.mu.Unlock()
	// A session is listed from the start of its opening, but has a link only after that has succeeded.
	return slices.ContainsFunc(sessions, func(s *Session) bool { return s.currentLink() != nil && s.ended() == nil })
}

func (c *Client) logger() *slog.Logger { return cmp.Or(c.config.Logger, slog.Default()) }

// report logs a failure even without a Logger, because the program would otherwise stand still in silence.
func (c *Client) report(message string, attributes ...any) {
	c.logger().Warn("folkmoot: "+message, attributes...)
}

func (c *Client) warn(message string, attributes ...any) {
	if c.config.Logger != nil {
		c.config.Logger.Warn("folkmoot: "+message, attributes...)
	}
}
