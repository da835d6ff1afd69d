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
	"sync"
	"sync/atomic"
	"testing"
)

// saveKeyPair writes a new key, and a certificate with this serial number.
func saveKeyPair(t *testing.T, directory string, serial int64) (certificateFile, keyFile string) {
	public, private, err := ed25519.GenerateKey(nil)
	Is(t, err, nil)
	template := &x509.Certificate{SerialNumber: big.NewInt(serial)}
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
	// untrusted is the certificate whose handshakes fail, and refusals counts those.
	untrusted, refusals atomic.Int64
}

func newTLSMock(t *testing.T) *tlsMock {
	m := &tlsMock{t: t, directory: t.TempDir(), streams: make(chan int64, 100)}
	listener := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		serial := r.TLS.PeerCertificates[0].SerialNumber.Int64()
		m.serials.Store(r.RemoteAddr, serial)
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
			m.refusals.Add(1)
			return errors.New("unknown authority")
		}
		return nil
	}}
	listener.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	listener.StartTLS()
	t.Cleanup(listener.Close)

	certificateFile, keyFile := saveKeyPair(t, m.directory, 1)
	config := Must(ClusterTLS(savePEM(t, m.directory, "ca.pem", "CERTIFICATE", listener.Certificate().Raw), certificateFile, keyFile))
	config.ServerName = "example.com"
	client := Must(New(Config{
		Endpoints: []string{listener.URL}, TLS: config, ConnectTimeout: Patience, ShutdownTimeout: Patience,
	}))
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
	saveKeyPair(t, m.directory, 2)
	m.awaitReplacement()
}

func TestASessionKeepsItsConnectionsUntilTheServerAcceptsItsNewCertificate(t *testing.T) {
	t.Parallel()
	m := newTLSMock(t)
	m.extendLease()
	link := m.currentLink()
	m.untrusted.Store(2)
	saveKeyPair(t, m.directory, 2)
	Eventually(t, "a second refusal", func() bool {
		m.extendLease()
		return m.refusals.Load() >= 2
	})
	m.extendLease()
	Is(t, link.ctx.Err(), nil)

	m.untrusted.Store(0)
	m.awaitReplacement()
}
