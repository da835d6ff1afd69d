package folkmoot

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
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

func TestASessionReplacesItsConnectionsAfterItsCertificateIsRenewed(t *testing.T) {
	t.Parallel()
	// serials has the certificate of each open connection, and streams that of each stream.
	var serials sync.Map
	streams := make(chan int64, 100)
	listener := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		serial := r.TLS.PeerCertificates[0].SerialNumber.Int64()
		serials.Store(r.RemoteAddr, serial)
		if r.URL.Path != "/v1/watch/a" {
			fmt.Fprint(w, `{"session":"7.secret","id":7,"timeout_ms":900000,"next_request":1,`+mockTerms+`}`)
			return
		}
		streams <- serial
		fmt.Fprint(w, "event: progress\ndata: {\"zxid\":1}\n\n")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}))
	listener.Config.ConnState = func(connection net.Conn, state http.ConnState) {
		if state == http.StateClosed {
			serials.Delete(connection.RemoteAddr().String())
		}
	}
	listener.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	listener.StartTLS()
	defer listener.Close()

	directory := t.TempDir()
	certificateFile, keyFile := saveKeyPair(t, directory, 1)
	config := Must(ClusterTLS(savePEM(t, directory, "ca.pem", "CERTIFICATE", listener.Certificate().Raw), certificateFile, keyFile))
	config.ServerName = "example.com"
	client := Must(New(Config{
		Endpoints: []string{listener.URL}, TLS: config, ConnectTimeout: Patience, ShutdownTimeout: Patience,
	}))
	defer client.Close()
	session := Must(client.NewSession(background))
	watch := Must(session.Watch(background, "/a"))
	Equal(t, Receive(t, streams), 1)

	saveKeyPair(t, directory, 2)
	Eventually(t, "the end of the former connections", func() bool {
		// Both pools stay in use, so that no connection ends because it is idle.
		session.beatNow.raise()
		Is(t, session.fetch(background, "/v1/nodes/a", nil).err.plain(), nil)
		for _, serial := range serials.Range {
			if serial == int64(1) {
				return false
			}
		}
		return true
	})
	Equal(t, Receive(t, streams), 2)
	Is(t, watch.Err(), nil)
	Equal(t, session.State(), Active)
}
