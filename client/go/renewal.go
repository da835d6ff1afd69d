package folkmoot

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"weak"
)

const (
	// certificateCheck is the time between two searches for a renewed certificate. It doubles after each failed
	// probe, up to longestCertificateCheck.
	certificateCheck, longestCertificateCheck = time.Second, 8 * time.Second
	// filePatience is the longest wait for the files of ClusterTLS, whose volume can hang.
	filePatience = time.Second
)

// authorityFiles has the files behind the results of ClusterTLS, for which a tls.Config has no field.
var authorityFiles origins

// origins is a map whose entries end with their keys. A value must not refer to its key, or both stay for ever.
type origins struct{ entries sync.Map }

func (o *origins) add(key *x509.CertPool, origin *authorityFile) {
	entry := weak.Make(key)
	o.entries.Store(entry, origin)
	runtime.AddCleanup(key, o.entries.Delete, any(entry))
}

// find returns nil for an unknown key.
func (o *origins) find(key *x509.CertPool) *authorityFile {
	if origin, ok := o.entries.Load(weak.Make(key)); ok {
		return origin.(*authorityFile)
	}
	return nil
}

// fileTurn has a value during a read of files. So a volume that hangs blocks only one goroutine.
type fileTurn chan struct{}

func newFileTurn() fileTurn { return make(fileTurn, 1) }

// run calls load in its turn. It returns early if the context or filePatience ends.
func (turn fileTurn) run(ctx context.Context, load func()) {
	ctx, done := context.WithTimeout(ctx, filePatience)
	defer done()
	select {
	case turn <- struct{}{}:
		// Nothing can interrupt the read of a file, so this is no task of a session.
		go func() {
			load()
			<-turn
			done()
		}()
		<-ctx.Done()
	case <-ctx.Done():
	}
}

// authorityFile is a file of trusted authorities that can be renewed.
type authorityFile struct {
	path     string
	original []byte
	turn     fileTurn
	// renewed is nil while the file has its original content.
	renewed atomic.Pointer[x509.CertPool]
}

// read returns the last valid content of the file, or nil if that is the original one.
func (a *authorityFile) read(ctx context.Context) *x509.CertPool {
	a.turn.run(ctx, a.load)
	return a.renewed.Load()
}

func (a *authorityFile) load() {
	// During a renewal, the file can be empty or missing.
	content, _ := os.ReadFile(a.path)
	if bytes.Equal(content, a.original) {
		a.renewed.Store(nil)
	} else if found := x509.NewCertPool(); found.AppendCertsFromPEM(content) {
		a.renewed.Store(found)
	}
}

// keyPair is a client certificate whose files can be renewed.
type keyPair struct {
	certificateFile, keyFile string

	latest atomic.Pointer[tls.Certificate]
	// turn guards readAt.
	turn   fileTurn
	readAt time.Time
}

// read returns the last valid content of the files. It reads them unless it has done so within maxAge.
func (k *keyPair) read(ctx context.Context, maxAge time.Duration) *tls.Certificate {
	k.turn.run(ctx, func() { k.load(maxAge) })
	return k.latest.Load()
}

func (k *keyPair) load(maxAge time.Duration) {
	if time.Since(k.readAt) < maxAge {
		return
	}
	k.readAt = time.Now()
	// During a renewal, the two files do not belong together.
	found, err := tls.LoadX509KeyPair(k.certificateFile, k.keyFile)
	if err == nil && !isSameCertificate(&found, k.latest.Load()) {
		k.latest.Store(&found)
	}
}

// whichPair makes showPresent return its receiver, as the private key.
var whichPair = new(tls.CertificateRequestInfo)

// showPresent is the GetClientCertificate of ClusterTLS.
func (k *keyPair) showPresent(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
	if request == whichPair {
		return &tls.Certificate{PrivateKey: k}, nil
	}
	shown := *k.read(context.Background(), 0)
	return &shown, nil
}

func isSameCertificate(a, b *tls.Certificate) bool {
	return slices.EqualFunc(a.Certificate, b.Certificate, bytes.Equal)
}

// isSameIdentity compares the names from which a server derives the identity.
func isSameIdentity(a, b *x509.Certificate) bool {
	isSameURI := func(a, b *url.URL) bool { return a.String() == b.String() }
	return slices.EqualFunc(a.URIs, b.URIs, isSameURI) && slices.Equal(a.DNSNames, b.DNSNames)
}

// keyPair returns nil unless the client's certificate comes from ClusterTLS.
func (c *Client) keyPair() *keyPair {
	if c.config.TLS == nil {
		return nil
	}
	// A program can have put its own callback into the result, and the pools must not bypass that.
	callback := c.config.TLS.GetClientCertificate
	if reflect.ValueOf(callback).Pointer() != reflect.ValueOf(new(keyPair).showPresent).Pointer() {
		return nil
	}
	answer, _ := callback(whichPair)
	return answer.PrivateKey.(*keyPair)
}

// presentCertificate reads the files. It returns nil unless the client's certificate comes from ClusterTLS.
func (c *Client) presentCertificate(ctx context.Context) *tls.Certificate {
	if pair := c.keyPair(); pair != nil {
		return pair.read(ctx, 0)
	}
	return nil
}

// newTransportWith returns a pool that shows only this certificate. With nil, Config.TLS chooses one for each connection.
func (c *Client) newTransportWith(certificate *tls.Certificate) *http.Transport {
	via := c.newTransport()
	if certificate != nil {
		// The pool's dialer has the same tls.Config.
		via.TLSClientConfig.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return certificate, nil
		}
	}
	return via
}

// certificateShownBy returns nil unless the client's certificate comes from ClusterTLS.
func (c *Client) certificateShownBy(via *http.Transport) *tls.Certificate {
	if c.keyPair() == nil {
		return nil
	}
	// This is one of the two callbacks above, which need no request and cannot fail.
	shown, _ := via.TLSClientConfig.GetClientCertificate(nil)
	return shown
}

// pools has the connections of a session. They all show one certificate, whatever happens to its files. So a pair
// that the servers refuse cannot harm the session.
type pools struct {
	requests, heartbeats *http.Transport
	// certificate is nil unless it comes from ClusterTLS.
	certificate *tls.Certificate
}

func (c *Client) newPools(certificate *tls.Certificate) *pools {
	return &pools{c.newTransportWith(certificate), c.newTransportWith(certificate), certificate}
}

func (s *Session) pools() pools {
	if renewed := s.renewedPools.Load(); renewed != nil {
		return *renewed
	}
	return pools{s.requests, s.heartbeats, s.certificate}
}

// closeIdle does nothing for nil.
func (p *pools) closeIdle() {
	if p != nil {
		p.requests.CloseIdleConnections()
		p.heartbeats.CloseIdleConnections()
	}
}

// watchCertificate prepares new pools after each renewal of the certificate, once they have passed a probe.
func (s *Session) watchCertificate(pair *keyPair) {
	defer func() { s.acceptedPools.Swap(nil).closeIdle() }()
	for shown, pause := s.certificate, certificateCheck; ; {
		select {
		case <-s.client.after(pause):
		case <-s.probeNow:
		case <-s.ctx.Done():
			return
		}
		if present := pair.read(s.ctx, certificateCheck); !isSameCertificate(present, shown) {
			next := s.client.newPools(present)
			if !s.passesProbe(next) {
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

// passesProbe reports whether the session can continue in these pools, according to its server.
func (s *Session) passesProbe(next *pools) bool {
	// This request needs a valid credential, but no leader and no permission. It does not disturb the session.
	probe := request{method: "GET", path: whoamiPath}
	if !isSameIdentity(next.certificate.Leaf, s.pools().certificate.Leaf) {
		// With access control, the session belongs to its identity. Only a request in the session shows that.
		probe = newRequest("POST", "/v1/session/heartbeat", object{})
		probe.session = s.header
	}
	ctx, cancel := context.WithTimeout(s.ctx, writePatience)
	defer cancel()
	// Unlike send, this tries no other certificate.
	result, body := s.client.roundTrip(ctx, next.heartbeats, s.currentLink().server, probe)
	if result.err != nil {
		return false
	}
	defer body.Close()
	_, err := io.Copy(io.Discard, body)
	return err == nil
}

// hastenProbes makes each session check its certificate now.
func (c *Client) hastenProbes() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for session := range c.sessions {
		session.probeNow.raise()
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
	authorities := authorityFiles.find(config.RootCAs)
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		config := config.Clone()
		if authorities != nil {
			config.RootCAs = cmp.Or(authorities.read(ctx), config.RootCAs)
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

// isHandshakeRefused reports whether TLS has failed in a way that a repetition cannot cure.
func (r response) isHandshakeRefused() bool { return r.status == 0 && r.err != nil && !r.err.Retryable }

// isUnauthenticated reports whether a request had no effect, because the server does not accept the credential at all.
func (r response) isUnauthenticated() bool {
	isRefused := r.err != nil && r.err.Code == ErrUnauthenticated && !r.isReply() && !r.err.OutcomeUnknown
	return isRefused || r.isHandshakeRefused()
}

// begin makes one attempt, and believes a refusal of the credential only from a new connection. After a
// success, the caller must read and close the body.
func (c *Client) begin(ctx context.Context, via *http.Transport, server int, r request) (response, io.ReadCloser) {
	first, body := c.roundTripOrRenew(ctx, via, server, r)
	if !c.mayBeRenewed(first.err) || first.isReply() || first.err.OutcomeUnknown {
		return first, body
	}
	// Other requests can return their connections to via at any time.
	second, body := c.roundTripOrRenew(ctx, c.newSingleUse(c.certificateShownBy(via)), server, r)
	if second.isHandshakeRefused() && r.number == 0 {
		// The handshake has confirmed the refusal.
		return first, nil
	}
	if second.status != first.status {
		via.CloseIdleConnections()
	}
	return second, body
}

// roundTripOrRenew sends a request. If the pool's certificate has expired or is revoked, the request cannot wait for the
// next probe. It then probes a renewed pair itself, on a connection of its own.
func (c *Client) roundTripOrRenew(ctx context.Context, via *http.Transport, server int, r request) (response, io.ReadCloser) {
	result, body := c.roundTrip(ctx, via, server, r)
	if !result.isUnauthenticated() {
		return result, body
	}
	present := c.presentCertificate(ctx)
	if isRenewed := present != nil && !isSameCertificate(present, c.certificateShownBy(via)); !isRenewed {
		return result, nil
	}
	result, body = c.roundTrip(ctx, c.newSingleUse(present), server, r)
	if result.err == nil {
		c.hastenProbes()
	}
	return result, body
}

// newSingleUse returns a pool that keeps no connection.
func (c *Client) newSingleUse(certificate *tls.Certificate) *http.Transport {
	single := c.newTransportWith(certificate)
	single.DisableKeepAlives = true
	return single
}
