package folkmoot

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
)

func TestOnlyAClientWithALiveSessionMarksItsHandshakes(t *testing.T) {
	unmarked, marked := []string{"http/1.1"}, []string{"http/1.1", "folk/r"}
	for name, trust := range map[string]func(*testing.T, *x509.Certificate) *tls.Config{
		"own configuration": func(_ *testing.T, authority *x509.Certificate) *tls.Config {
			config := &tls.Config{RootCAs: x509.NewCertPool()}
			config.RootCAs.AddCert(authority)
			return config
		},
		"ClusterTLS": func(t *testing.T, authority *x509.Certificate) *tls.Config {
			text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: authority.Raw})
			config := Must(ClusterTLS(save(t, t.TempDir(), "ca.pem", string(text)), "", ""))
			config.ServerName = "example.com"
			return config
		},
	} {
		t.Run(name, func(t *testing.T) {
			var offers sync.Map
			opened, closing, mayClose := make(chan []string, balancedAttempts), newSignal(), make(chan struct{})
			listener := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				offer, _ := offers.Load(r.RemoteAddr)
				w.Header().Set("Connection", "close")
				switch r.URL.Path {
				case "/v1/sessions":
					opened <- offer.([]string)
					fmt.Fprint(w, `{"session":"7.secret","id":7,"timeout_ms":900000,"next_request":1,`+mockTerms+`}`)
				case "/v1/session":
					closing.raise()
					<-mayClose
				default:
					fmt.Fprint(w, offer)
				}
			}))
			listener.TLS = &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
				offers.Store(hello.Conn.RemoteAddr().String(), hello.SupportedProtos)
				return nil, nil
			}}
			listener.StartTLS()
			defer listener.Close()
			client := Must(New(Config{
				Endpoints: []string{listener.URL}, TLS: trust(t, listener.Certificate()),
				ConnectTimeout: Patience, ShutdownTimeout: Patience,
			}))
			defer client.Close()
			defer close(mayClose)
			// The pool is older than the session, and the server closes each connection after one request.
			pool := client.newTransport()
			nextOffer := func() string {
				result := client.send(background, pool, 0, request{method: "GET", path: "/offer"}, Patience)
				Is(t, result.err.plain(), nil)
				return string(result.body)
			}

			Equal(t, nextOffer(), unmarked)
			session := Must(client.NewSession(background))
			Equal(t, Receive(t, opened), unmarked)
			Equal(t, nextOffer(), marked)
			// The client lists an ended session until the server has answered its close.
			session.beginClose()
			Receive(t, closing)
			Equal(t, nextOffer(), unmarked)
		})
	}
}
