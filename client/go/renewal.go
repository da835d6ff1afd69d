package folkmoot

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// authorityFiles has the origin of each pool of ClusterTLS, for which a tls.Config has no callback.
var authorityFiles sync.Map

type authorityFile struct {
	path    string
	content []byte
}

// keyPairs has the *keyPair of each result of ClusterTLS with a certificate.
var keyPairs sync.Map

const (
	// certificateCheck is the time between two searches for a renewed certificate. It doubles after each failed
	// probe, up to longestCertificateCheck.
	certificateCheck, longestCertificateCheck = time.Second, 8 * time.Second
	// keyPairPatience is the longest wait for the files of a key pair, whose volume can hang.
	keyPairPatience = time.Second
)

// keyPair is a client certificate whose files can be renewed.
type keyPair struct {
	certificateFile, keyFile string

	latest atomic.Pointer[tls.Certificate]
	// reading has a value during a read, and guards readAt. So a volume that hangs blocks only one goroutine.
	reading chan struct{}
	readAt  time.Time
}

// read returns the same pointer until a renewal. It reads the files unless it has done so within maxAge. If the
// context or keyPairPatience ends first, it returns the last certificate.
func (k *keyPair) read(ctx context.Context, maxAge time.Duration) *tls.Certificate {
	ctx, done := context.WithTimeout(ctx, keyPairPatience)
	defer done()
	select {
	case k.reading <- struct{}{}:
		// Nothing can interrupt the read of a file, so this is no task of a session.
		go func() {
			k.load(maxAge)
			<-k.reading
			done()
		}()
		<-ctx.Done()
	case <-ctx.Done():
	}
	return k.latest.Load()
}

func (k *keyPair) load(maxAge time.Duration) {
	if time.Since(k.readAt) < maxAge {
		return
	}
	k.readAt = time.Now()
	// During a renewal, the two files do not belong together.
	found, err := tls.LoadX509KeyPair(k.certificateFile, k.keyFile)
	if err == nil && !slices.EqualFunc(found.Certificate, k.latest.Load().Certificate, bytes.Equal) {
		k.latest.Store(&found)
	}
}

// keyPair returns nil unless the client's certificate comes from ClusterTLS.
func (c *Client) keyPair() *keyPair {
	if pair, ok := keyPairs.Load(c.config.TLS); ok {
		return pair.(*keyPair)
	}
	return nil
}

// pools has the connections of a session.
type pools struct{ requests, heartbeats *http.Transport }

func (s *Session) pools() pools {
	if renewed := s.renewedPools.Load(); renewed != nil {
		return *renewed
	}
	return pools{s.requests, s.heartbeats}
}

// closeIdle does nothing for nil.
func (p *pools) closeIdle() {
	if p != nil {
		p.requests.CloseIdleConnections()
		p.heartbeats.CloseIdleConnections()
	}
}

// watchCertificate prepares new pools after each renewal of the certificate. It first probes the session's server,
// because the present connections are the only ones that work while the server refuses the new certificate.
func (s *Session) watchCertificate(pair *keyPair, shown *tls.Certificate) {
	defer func() { s.acceptedPools.Swap(nil).closeIdle() }()
	for pause := certificateCheck; s.sleep(s.ctx, pause); {
		if present := pair.read(s.ctx, certificateCheck); present != shown {
			next := &pools{s.client.newTransport(), s.client.newTransport()}
			// This request needs a valid credential, but no leader and no permission.
			probe := request{method: "GET", path: "/v1/whoami"}
			if s.client.send(s.ctx, next.heartbeats, s.currentLink().server, probe, writePatience).err != nil {
				next.closeIdle()
				pause = min(2*pause, longestCertificateCheck)
				continue
			}
			shown = present
			// The swap is left to the heartbeats, because it would abort one that is in flight.
			s.acceptedPools.Swap(next).closeIdle()
			s.beatNow.raise()
		}
		pause = certificateCheck
	}
}

// reconnectIfRenewed gives up the connections that have shown a former certificate. If its authority is removed,
// they keep their server from a restart (rule R81). A busy pool would reuse them for ever, so it is replaced.
func (s *Session) reconnectIfRenewed() {
	if accepted := s.acceptedPools.Swap(nil); accepted != nil {
		former := s.pools()
		s.renewedPools.Store(accepted)
		// The streams and waits of the link continue in the new pools.
		link := s.currentLink()
		s.move(link, link.server)
		former.closeIdle()
	}
}

type dialer = func(ctx context.Context, network, address string) (net.Conn, error)

// resumingMark is the last ALPN name of a client with a live session. A busy server handles such handshakes first,
// so that a flood of new clients cannot cost the session its lease.
const resumingMark = "folk/r"

// tlsDialer returns a dialer that adapts the configuration to each connection. If the authorities come from a file,
// it reads that file again. If the client has a live session, it adds resumingMark.
//
// Inside the tunnel of a proxy, net/http makes the handshake without this dialer, and so without the mark.
func (c *Client) tlsDialer(dial dialer, config *tls.Config) dialer {
	origin, hasFile := authorityFiles.Load(config.RootCAs)
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		config := config.Clone()
		if hasFile {
			file, renewed := origin.(authorityFile), x509.NewCertPool()
			if content, _ := os.ReadFile(file.path); !bytes.Equal(content, file.content) && renewed.AppendCertsFromPEM(content) {
				config.RootCAs = renewed
			}
		}
		if c.hasLiveSession() {
			config.NextProtos = slices.Concat(config.NextProtos, []string{resumingMark})
		}
		if config.ServerName == "" {
			config.ServerName, _, _ = net.SplitHostPort(address)
		}
		plain, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(ctx, writePatience)
		defer cancel()
		secure := tls.Client(plain, config)
		if err := secure.HandshakeContext(ctx); err != nil {
			plain.Close()
			return nil, err
		}
		return secure, nil
	}
}

func fitsHeader(token string) bool {
	return !strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' })
}

func readToken(file string) (string, error) {
	text, err := readText(file)
	token := strings.TrimSpace(text)
	if err == nil && (token == "" || !fitsHeader(token)) {
		err = ErrConfiguration.because("%s contains no token: create one with `folkmoot auth token`", file)
	}
	return token, err
}

func (c *Client) token() string {
	if c.config.TokenFile == "" {
		return c.config.Token
	}
	// During a renewal, the file can be empty or missing.
	if token, err := readToken(c.config.TokenFile); err == nil {
		c.lastToken.Store(token)
	}
	return c.lastToken.Load().(string)
}

// mayBeRenewed reports whether a refusal can concern a credential that was replaced in the meantime.
func (c *Client) mayBeRenewed(err *Error) bool {
	canChange := c.config.TokenFile != "" || c.config.TLS != nil && c.config.TLS.GetClientCertificate != nil
	return canChange && err != nil && (err.Code == ErrUnauthenticated || err.Code == ErrAccessDenied)
}

// begin makes one attempt, and believes a refusal of the credential only from a new connection. After a
// success, the caller must read and close the body.
func (c *Client) begin(ctx context.Context, via *http.Transport, server int, r request) (response, io.ReadCloser) {
	first, body := c.roundTrip(ctx, via, server, r)
	if !c.mayBeRenewed(first.err) || first.isReply() || first.err.OutcomeUnknown {
		return first, body
	}
	// Other requests can return their connections to via at any time.
	single := c.newTransport()
	single.DisableKeepAlives = true
	second, body := c.roundTrip(ctx, single, server, r)
	if second.status == 0 && !second.err.Retryable && r.number == 0 {
		// The handshake has confirmed the refusal.
		return first, nil
	}
	if second.status != first.status {
		via.CloseIdleConnections()
	}
	return second, body
}
