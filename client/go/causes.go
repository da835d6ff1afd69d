package folkmoot

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"strings"
	"syscall"
)

// unreachable names the cause of an attempt without a response. The alerts of TLS have no public types.
func unreachable(endpoint string, err error) *Error {
	var invalid x509.CertificateInvalidError
	problem, isRetryable := "does not answer", false
	switch text := err.Error(); {
	case errors.As(err, new(tls.RecordHeaderError)):
		// The context file of `folkmoot dev` leads here. Falling back by itself would expose a token.
		problem = "does not use TLS: if that is intended, as with `folkmoot dev --http`, use http://" +
			strings.TrimPrefix(endpoint, "https://") + " in FOLKMOOT_ENDPOINTS or Config.Endpoints"
	case strings.Contains(text, `malformed HTTP response "\x15\x03`):
		// These bytes begin an alert of TLS.
		problem = "uses TLS: write https://, with the port of [http.tls] in server.toml"
	case strings.Contains(text, "tls: no application protocol"), strings.Contains(text, "malformed HTTP"):
		problem = "serves no HTTP, which this client needs: add [http] to server.toml for http://, or [http.tls] for https://, and use its port"
	case errors.As(err, new(x509.HostnameError)):
		problem = "has a certificate for another name: use ClusterTLS or FOLKMOOT_CA, or set TLS.ServerName"
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		problem = "has a certificate that is not valid now: renew it, or correct the clock"
	case errors.As(err, new(*tls.CertificateVerificationError)):
		problem = "is not trusted: pass its authority to ClusterTLS, or in FOLKMOOT_CA"
	case strings.Contains(text, "remote error: tls:") &&
		(strings.Contains(text, "certificate") || strings.Contains(text, "error decrypting")):
		problem = "refuses the client's certificate: use a valid one of this cluster"
	case errors.As(err, new(*net.DNSError)):
		problem, isRetryable = "has a name that cannot be resolved: check the endpoint", true
	case errors.Is(err, syscall.ECONNREFUSED):
		problem, isRetryable = "refuses the connection: check that the server runs, with this port in [http] or [http.tls]", true
	default:
		isRetryable = true
	}
	failure := ErrNoServerReachable.because("%s %s: %w", endpoint, problem, err)
	failure.Retryable = isRetryable
	return failure
}

// foreignError names the cause of a response that no Folkmoot server has written.
func foreignError(endpoint string, status int) *Error {
	code, problem := ErrBadReply, "but not as a Folkmoot server: check the endpoint"
	switch status {
	case http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		problem = "as a proxy that reaches no server: check the servers behind it"
	case http.StatusRequestEntityTooLarge, http.StatusRequestURITooLong:
		code, problem = ErrTooLarge, "as a proxy for which the request is too large: raise its limit"
	}
	failure := code.because("%s has answered with status %d, %s", endpoint, status, problem)
	failure.Retryable = status >= 500 || status == http.StatusTooManyRequests || status == http.StatusRequestTimeout
	return failure
}
