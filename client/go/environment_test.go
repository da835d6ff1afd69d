package folkmoot

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func save(t *testing.T, directory, name, text string) string {
	file := filepath.Join(directory, name)
	Is(t, os.WriteFile(file, []byte(text), 0o600), nil)
	return file
}

func TestAContextFileCompletesTheEnvironment(t *testing.T) {
	directory, listener := t.TempDir(), httptest.NewTLSServer(nil)
	listener.Close()
	save(t, directory, "c#a.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: listener.Certificate().Raw})))
	token := save(t, directory, "token", "folkmoot_a\n")
	valid := "# Ours\r\nendpoints = [\n\"a:1\", # not \"b:1\"\n'[::1]:2',\n]\r\nca = \"c#\\u0061.pem\"\nkey='token' # end"
	for _, name := range []string{"ENDPOINTS", "CA", "CERTIFICATE", "KEY", "TOKEN"} {
		t.Setenv("FOLKMOOT_"+name, "")
	}
	t.Setenv("FOLKMOOT_CONTEXT", save(t, directory, "context.toml", valid))
	config := Must(ConfigFromEnvironment())
	Equal(t, []any{config.Endpoints, config.TokenFile, config.TLS.ServerName}, []any{"[a:1 [::1]:2]", token, serverName})
	t.Setenv("FOLKMOOT_ENDPOINTS", "c:3")
	config = Must(ConfigFromEnvironment())
	Equal(t, []any{config.Endpoints, config.TokenFile}, []any{"[c:3]", token})
	for _, text := range []string{"", valid[:30], valid + "\nkey='token'", valid + "\nother='a'", valid + "\ncertificate=\"\\q\""} {
		_, err := ConfigFromContext(save(t, directory, "context.toml", text))
		Is(t, err, ErrConfiguration)
	}
}

func TestAServerWithoutTLSIsRefusedWithAdviceThatWorks(t *testing.T) {
	plain := newMock(t, 1).client.config.Endpoints[0]
	open := func() error {
		client := Must(New(Must(ConfigFromEnvironment())))
		defer client.Close()
		_, err := client.Session(background)
		return err
	}
	for _, name := range []string{"ENDPOINTS", "CA", "CERTIFICATE", "KEY", "TOKEN"} {
		t.Setenv("FOLKMOOT_"+name, "")
	}
	text := "ca=''\nkey=''\nendpoints=['" + strings.TrimPrefix(plain, "http://") + "']"
	t.Setenv("FOLKMOOT_CONTEXT", save(t, t.TempDir(), "context.toml", text))
	err := open()
	Is(t, err, ErrNoServerReachable)
	Equal(t, strings.Contains(err.Error(), plain+" in FOLKMOOT_ENDPOINTS"), true)
	t.Setenv("FOLKMOOT_ENDPOINTS", plain)
	Is(t, open(), nil)
}

type tracing struct{ base http.RoundTripper }

func (t tracing) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Traceparent", "ours")
	return t.base.RoundTrip(r)
}

func TestOnlyARefusalOnANewConnectionCounts(t *testing.T) {
	m, directory := newMock(t, 2), t.TempDir()
	config := m.client.config
	config.TokenFile = save(t, directory, "token", "former\n")
	config.WrapTransport = func(base http.RoundTripper) http.RoundTripper { return tracing{base} }
	s := Must(Must(New(config)).NewSession(background))
	defer s.CloseNow()
	result := Async(func() (Result, error) { return s.Set(background, "/a", nil) })
	first := m.expect(1, "PUT")
	save(t, directory, "token", "renewed\n")
	first.respond(401, refusal(ErrUnauthenticated, false, false))
	second := m.expect(1, "PUT")
	Equal(t, []any{second.header.Get("Authorization"), second.header.Get("Traceparent"), second.peer == first.peer}, "[Bearer renewed ours false]")
	second.respond(401, refusal(ErrUnauthenticated, false, false))
	_, err := result(t)
	Is(t, err, ErrUnauthenticated)
}

func TestAStreamWhoseCredentialIsRevokedBeginsAgainAtItsServer(t *testing.T) {
	directory := t.TempDir()
	m, logs := newLoggingMock(t, 2, func(c *Client) { c.config.TokenFile = save(t, directory, "token", "former\n") })
	starting := Async(func() (*Discovery, error) { return NewGroup(m.Session, "g").Discover(background) })
	first, revoked := Receive(t, m.watching), make(chan struct{})
	first.answer <- func(w http.ResponseWriter) {
		sendNow(w, "event: snapshot\ndata: {\"zxid\":5,\"last\":true}\n\n")
		<-revoked
		sendNow(w, "event: end\ndata: "+refusal(ErrUnauthenticated, false, false)+"\n\n")
	}
	Must(starting(t))
	save(t, directory, "token", "renewed\n")
	// No pause ends from here on.
	m.holdsPauses.Store(true)
	close(revoked)
	next := Receive(t, m.watching)
	Equal(t, []any{next.server, next.header.Get("Authorization"), logs.Count("level=WARN")}, []any{first.server, "Bearer renewed", 0})
}
