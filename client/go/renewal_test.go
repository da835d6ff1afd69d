package folkmoot

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"weak"
)

// saveKeyPair writes a new key, and a certificate with this serial number and these identities.
func saveKeyPair(t *testing.T, directory string, serial int64, identities ...string) (certificateFile, keyFile string) {
	public, private, err := ed25519.GenerateKey(nil)
	Is(t, err, nil)
	template := &x509.Certificate{SerialNumber: big.NewInt(serial)}
	for _, identity := range identities {
		template.URIs = append(template.URIs, &url.URL{Scheme: "folkmoot", Opaque: identity})
	}
	certificate := Must(x509.CreateCertificate(rand.Reader, template, template, public, private))
	return savePEM(t, directory, "client.pem", "CERTIFICATE", certificate),
		savePEM(t, directory, "client.key", "PRIVATE KEY", Must(x509.MarshalPKCS8PrivateKey(private)))
}

func savePEM(t *testing.T, directory, name, kind string, content []byte) string {
	return save(t, directory, name, string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: content})))
}

// tlsMock is a server, and a session that has connected with certificate 1 and watches a node.
type tlsMock struct {
	*Session
	t         *testing.T
	directory string
	watchErr  func() error
	// serials has the certificate of each open connection, and streams that of each stream.
	serials sync.Map
	streams chan int64
	// Handshakes fail with the certificate untrusted, all requests with revoked, and those of the session with stranger.
	untrusted, revoked, stranger atomic.Int64
	// refusals has a value after a failure of untrusted or stranger.
	refusals signal
}

// withoutRegularChecks stops the timer of the search for a renewed certificate.
func withoutRegularChecks(c *Client) {
	c.after = func(length time.Duration) <-chan time.Time {
		if length >= certificateCheck && length%certificateCheck == 0 {
			return nil
		}
		return time.After(length)
	}
}

func newTLSMock(t *testing.T, adaptations ...func(*Client)) *tlsMock {
	m := &tlsMock{t: t, directory: t.TempDir(), streams: make(chan int64, 100), refusals: newSignal()}
	listener := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		serial := r.TLS.PeerCertificates[0].SerialNumber.Int64()
		m.serials.Store(r.RemoteAddr, serial)
		refuse := func(status int, code Code) {
			w.WriteHeader(status)
			fmt.Fprintf(w, `{"error":{"code":%q,"message":"certificate %d"}}`, string(code), serial)
		}
		switch {
		case serial == m.revoked.Load():
			// A server ends a connection whose certificate it refuses.
			w.Header().Set("Connection", "close")
			refuse(http.StatusUnauthorized, ErrUnauthenticated)
			return
		case r.URL.Path == "/v1/nodes/secret":
			refuse(http.StatusForbidden, ErrAccessDenied)
			return
		case serial == m.stranger.Load() && r.Header.Get("Folkmoot-Session") != "":
			m.refusals.raise()
			refuse(http.StatusForbidden, ErrWrongSecret)
			return
		}
		if r.Header.Get("Folkmoot-Request") == "1" {
			w.Header().Set("Folkmoot-Next-Request", "2")
		}
		if r.URL.Path != "/v1/watch/a" {
			fmt.Fprint(w, `{"session":"7.secret","id":7,"timeout_ms":900000,"next_request":1,`+mockTerms+`}`)
			return
		}
		m.streams <- serial
		fmt.Fprint(w, "event: progress\ndata: {\"zxid\":1}\n\n")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}))
	listener.Config.ConnState = func(connection net.Conn, state http.ConnState) {
		if state == http.StateClosed {
			m.serials.Delete(connection.RemoteAddr().String())
		}
	}
	listener.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert, VerifyConnection: func(state tls.ConnectionState) error {
		if state.PeerCertificates[0].SerialNumber.Int64() == m.untrusted.Load() {
			m.refusals.raise()
			return errors.New("unknown authority")
		}
		return nil
	}}
	listener.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	listener.StartTLS()
	t.Cleanup(listener.Close)

	certificateFile, keyFile := saveKeyPair(t, m.directory, 1, "pay/api")
	config := Must(ClusterTLS(savePEM(t, m.directory, "ca.pem", "CERTIFICATE", listener.Certificate().Raw), certificateFile, keyFile))
	config.ServerName = "example.com"
	client := Must(New(Config{
		Endpoints: []string{listener.URL}, TLS: config, ConnectTimeout: Patience, ShutdownTimeout: Patience,
	}))
	for _, adapt := range adaptations {
		adapt(client)
	}
	t.Cleanup(func() { client.Close() })
	m.Session = Must(client.NewSession(background))
	m.watchErr = Must(m.Watch(background, "/a")).Err
	Equal(t, Receive(t, m.streams), 1)
	return m
}

// extendLease waits for a successful heartbeat.
func (m *tlsMock) extendLease() {
	m.t.Helper()
	m.mu.Lock()
	renewed := m.renewed
	m.mu.Unlock()
	m.beatNow.raise()
	Receive(m.t, renewed)
}

// awaitReplacement waits until the session uses only certificate 2.
func (m *tlsMock) awaitReplacement() {
	Eventually(m.t, "the end of the former connections", func() bool {
		// Both pools stay in use, so that no connection ends because it is idle.
		m.beatNow.raise()
		Is(m.t, m.fetch(background, "/v1/nodes/a", nil).err.plain(), nil)
		for _, serial := range m.serials.Range {
			if serial == int64(1) {
				return false
			}
		}
		return true
	})
	Equal(m.t, Receive(m.t, m.streams), 2)
	Is(m.t, m.watchErr(), nil)
	Equal(m.t, m.State(), Active)
}

func TestASessionReplacesItsConnectionsAfterItsCertificateIsRenewed(t *testing.T) {
	t.Parallel()
	m := newTLSMock(t)
	saveKeyPair(t, m.directory, 2, "pay/api")
	m.awaitReplacement()
}

// awaitRefusedProbe makes the session probe the present files twice, so that it has handled the first refusal.
func (m *tlsMock) awaitRefusedProbe() {
	m.t.Helper()
	m.client.presentCertificate(background)
	for range 2 {
		m.probeNow.raise()
		Receive(m.t, m.refusals)
	}
}

// useNewConnections requires that a write, a heartbeat and the search for a leader succeed on new connections.
func (m *tlsMock) useNewConnections() {
	m.t.Helper()
	present := m.pools()
	present.closeIdle()
	_, err := m.Delete(background, "/b")
	Is(m.t, err, nil)
	m.extendLease()
	Equal(m.t, m.hasLeader(background, 0), true)
}

func TestASessionKeepsItsCertificateUntilTheServerAcceptsTheNewOne(t *testing.T) {
	t.Parallel()
	m := newTLSMock(t)
	link := m.currentLink()
	m.untrusted.Store(2)
	saveKeyPair(t, m.directory, 2, "pay/api")
	m.awaitRefusedProbe()
	m.useNewConnections()
	Is(t, link.ctx.Err(), nil)

	m.untrusted.Store(0)
	m.probeNow.raise()
	m.awaitReplacement()
}

func TestASessionKeepsItsCertificateIfTheNewOneHasAnotherIdentity(t *testing.T) {
	t.Parallel()
	m := newTLSMock(t)
	link := m.currentLink()
	m.stranger.Store(2)
	saveKeyPair(t, m.directory, 2, "shop/api")
	m.awaitRefusedProbe()
	Is(t, link.ctx.Err(), nil)
	m.useNewConnections()
	// A missing permission is no reason to try the other identity.
	Equal(t, m.fetch(background, "/v1/nodes/secret", nil).err.Message, "certificate 1")

	// Without access control, any identity can use the session.
	m.stranger.Store(0)
	m.probeNow.raise()
	m.awaitReplacement()
}

func TestASessionGetsTheNewCertificateAtOnceIfTheServerRefusesTheFormer(t *testing.T) {
	t.Parallel()
	for name, refuse := range map[string]func(*tlsMock){
		"revoked": func(m *tlsMock) { m.revoked.Store(1) },
		"expired": func(m *tlsMock) { m.untrusted.Store(1) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newTLSMock(t, withoutRegularChecks)
			saveKeyPair(t, m.directory, 2, "pay/api")
			refuse(m)
			// The watch has the only connection of this pool.
			Is(t, m.fetch(background, "/v1/nodes/a", nil).err.plain(), nil)
			Equal(t, Receive(t, m.streams), 2)
			m.extendLease()
			Is(t, m.watchErr(), nil)
		})
	}
}

func TestANewSessionShowsThePresentCertificate(t *testing.T) {
	t.Parallel()
	m := newTLSMock(t, withoutRegularChecks)
	saveKeyPair(t, m.directory, 2, "pay/api")
	Must(Must(m.client.NewSession(background)).Watch(background, "/a"))
	Equal(t, Receive(t, m.streams), 2)
}

func TestASessionShowsTheCertificateOfTheProgramsOwnCallback(t *testing.T) {
	t.Parallel()
	m := newTLSMock(t)
	config := Must(ClusterTLS(filepath.Join(m.directory, "ca.pem"), filepath.Join(m.directory, "client.pem"), filepath.Join(m.directory, "client.key")))
	config.ServerName = "example.com"
	certificateFile, keyFile := saveKeyPair(t, t.TempDir(), 3)
	own := Must(tls.LoadX509KeyPair(certificateFile, keyFile))
	for _, callback := range []func(*tls.CertificateRequestInfo) (*tls.Certificate, error){
		func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil },
		Must(ClusterTLS(certificateFile, certificateFile, keyFile)).GetClientCertificate,
	} {
		config.GetClientCertificate = callback
		client := Must(New(Config{Endpoints: m.client.endpoints(), TLS: config, ConnectTimeout: Patience}))
		Must(Must(client.NewSession(background)).Watch(background, "/a"))
		Equal(t, Receive(t, m.streams), 3)
		client.Close()
	}
}

func TestTheLastValidAuthoritiesReplaceAMissingFile(t *testing.T) {
	t.Parallel()
	directory := t.TempDir()
	file, _ := saveKeyPair(t, directory, 1)
	config := Must(ClusterTLS(file, "", ""))
	authorities := authorityFiles.find(config.RootCAs)
	saveKeyPair(t, directory, 2)
	authorities.load()
	Is(t, os.Remove(file), nil)
	renewed := authorities.read(background)
	Equal(t, renewed != nil && !renewed.Equal(config.RootCAs), true)
}

func TestAnUnusedResultOfClusterTLSIsFreed(t *testing.T) {
	certificateFile, keyFile := saveKeyPair(t, t.TempDir(), 1)
	config := Must(ClusterTLS(certificateFile, certificateFile, keyFile))
	pair := weak.Make((&Client{config: Config{TLS: config}}).keyPair())
	authorities := weak.Make(authorityFiles.find(config.RootCAs))
	Equal(t, pair.Value() != nil && authorities.Value() != nil, true)
	runtime.KeepAlive(config)
	Eventually(t, "the collection of the key and the authorities", func() bool {
		runtime.GC()
		return pair.Value() == nil && authorities.Value() == nil
	})
}
