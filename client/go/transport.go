package folkmoot

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

// Servers give up on a request of a session after 5 s, on a read after 10 s, and on an opening after 30 s.
// A longer silence is a failure of the server or the connection.
const (
	writePatience = 6 * time.Second
	readPatience  = 15 * time.Second
	openPatience  = 31 * time.Second
)

type object = map[string]any

type request struct {
	// endpoint replaces that of the server, unless it is empty.
	endpoint     string
	method, path string
	body         []byte
	// session and number are the headers of a session. They are omitted if they are zero.
	session string
	number  uint64
	// seen is the last transaction that the session has seen, or zero.
	seen uint64
	// commentAfter is the silence after which a stream is to send a comment. Zero leaves it to the server.
	commentAfter time.Duration
	// onReply can be nil. It gets a write's reply before the next write is sent, and the result of its wait.
	onReply func(response)
	// onSuccess can be nil. It is called before the body of a successful response is read.
	onSuccess func()
	// mayBlock is true if a healthy server can keep the request waiting.
	mayBlock bool
	// isOptional is true if the sender of an owed write handles a refusal, so that the session need not end.
	isOptional bool
	// hasOutcome is true for a release that can be sent again without the outcome of the work.
	hasOutcome bool
	// isLarge is true for a read whose response can take any time to arrive.
	isLarge bool
	// isRecent is true for a write with arguments that servers of 0.1.2 and earlier refuse.
	isRecent bool
	// hold is nil unless the request is a call for a grant, or for the items of a queue.
	hold *undoing
}

// undoing names the operation that gives back what a call has got.
type undoing struct {
	mount, release string
	releaseWith    object
}

type response struct {
	// status is 0 if no whole response has arrived.
	status int
	header http.Header
	body   []byte
	// isSent is false if the request cannot have reached a server.
	isSent bool
	// isCopied is true if the request was sent several times. took is the time of the copy that was answered.
	isCopied bool
	took     time.Duration
	// setUp is the wait for a connection. It is no part of a server's latency, or a session on a slow link would
	// wait too long for a server that hangs.
	setUp time.Duration
	// isBroken is true if a successful response has ended early.
	isBroken bool
	// isAbandoned is true if the caller of a write has given up before its result.
	isAbandoned bool
	// isForeign is true if no Folkmoot server has written the response.
	isForeign bool
	// isNews is true for the result of a wish, which has no headers.
	isNews bool
	// giveBack is nil unless the server can undo the call. It waits for that.
	giveBack func() *Error
	// isReleased is true for the refusal of a hold whose earlier attempt got a grant, which the server has released.
	isReleased bool
	err        *Error
}

// newTransport returns a pool for HTTP/1.1. With HTTP/2, an abandoned request would leave its dead
// connection in use, and one slow response could delay the others.
func (c *Client) newTransport() *http.Transport {
	config := c.config.TLS.Clone()
	if config == nil {
		config = &tls.Config{}
	}
	config.NextProtos = []string{"http/1.1"}
	// Each request and stream has its own limit of silence, so keep-alives of TCP would only add packets.
	connect := (&net.Dialer{KeepAlive: -1}).DialContext
	if c.config.DialContext != nil {
		connect = c.config.DialContext
	}
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, writePatience)
		defer cancel()
		connection, err := connect(ctx, network, address)
		if p, ok := ctx.Value(baseTransport{}).(*passage); ok && err == nil {
			p.recordSetUp()
		}
		return connection, err
	}
	return &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		DialContext:         dial,
		DialTLSContext:      c.tlsDialer(dial, config),
		TLSClientConfig:     config,
		TLSHandshakeTimeout: writePatience,
		MaxIdleConnsPerHost: 32,
		// Servers close a connection after 60 s.
		IdleConnTimeout:    45 * time.Second,
		DisableCompression: true,
	}
}

// baseTransport sends each request through the pool in its context.
type baseTransport struct{}

// passage is the value that a request's context has for baseTransport.
type passage struct {
	via                 *http.Transport
	isUsed, isConnected atomic.Bool
	began               time.Time
	// setUp is the time until the request had its connection, in nanoseconds.
	setUp atomic.Int64
	// silence can be nil.
	silence *silenceTimer
}

// recordSetUp records a step towards the request's connection. A dial continues if the request has got another one.
func (p *passage) recordSetUp() {
	if !p.isConnected.Load() {
		p.silence.allowFor(time.Since(p.began))
	}
}

func (b baseTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	p, ok := r.Context().Value(b).(*passage)
	if !ok {
		return nil, errors.New("Config.WrapTransport has replaced the request's context: derive yours from it")
	}
	p.isUsed.Store(true)
	return p.via.RoundTrip(r)
}

// roundTrip sends a request once. After a success, the caller must read and close the body.
func (c *Client) roundTrip(ctx context.Context, via *http.Transport, server int, r request) (response, io.ReadCloser) {
	endpoint := cmp.Or(r.endpoint, c.endpoints()[server])
	p := &passage{via: via, began: time.Now(), silence: silenceTimerIn(ctx)}
	ctx = context.WithValue(ctx, baseTransport{}, p)
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) {
		p.recordSetUp()
		p.setUp.Store(int64(time.Since(p.began)))
		p.isConnected.Store(true)
	}}
	outgoing, err := http.NewRequestWithContext(
		httptrace.WithClientTrace(ctx, trace), r.method, endpoint+r.path, bytes.NewReader(r.body))
	if err != nil {
		return response{err: ErrBadArguments.because("invalid request: %w", err)}, nil
	}
	if r.body != nil {
		outgoing.Header.Set("Content-Type", "application/json")
	}
	if token := c.token(); token != "" {
		outgoing.Header.Set("Authorization", "Bearer "+token)
	}
	if cluster := c.clusterFor(endpoint, r); cluster != "" {
		outgoing.Header.Set(clusterHeader, cluster)
	}
	if r.session != "" {
		outgoing.Header.Set("Folkmoot-Session", r.session)
	}
	if r.number != 0 {
		outgoing.Header.Set("Folkmoot-Request", strconv.FormatUint(r.number, 10))
	}
	if r.seen != 0 {
		outgoing.Header.Set(seenHeader, strconv.FormatUint(r.seen, 10))
	}
	if r.commentAfter != 0 {
		outgoing.Header.Set(commentHeader, strconv.FormatInt(r.commentAfter.Milliseconds(), 10))
	}
	incoming, err := c.transport.RoundTrip(outgoing)
	if err != nil {
		// A RoundTripper of the program can have sent the request in its own way.
		return response{isSent: p.isConnected.Load() || !p.isUsed.Load(), err: unreachable(endpoint, err)}, nil
	}
	result := response{status: incoming.StatusCode, header: incoming.Header, isSent: true, setUp: time.Duration(p.setUp.Load())}
	if result.status/100 == 2 {
		return result, incoming.Body
	}
	defer incoming.Body.Close()
	if result.body, err = io.ReadAll(io.LimitReader(incoming.Body, 1<<20)); err != nil {
		return response{isSent: true, err: unreachable(endpoint, err)}, nil
	}
	if result.err = errorIn(result.body); result.err == nil {
		result.err, result.isForeign = foreignError(endpoint, result.status), true
		// A proxy can have passed the request on before it has failed.
		result.err.OutcomeUnknown = result.status >= 500 && r.number != 0
	}
	// Behind a balancer, only a new connection leads to another server. Elsewhere, handshakes would add to
	// an overload.
	if result.isServerFailure() && (c.mayBeBalanced() || result.err.Code != ErrNoAnswer) {
		via.CloseIdleConnections()
	}
	return result, nil
}

var errSilence = errors.New("no response has arrived in time")

// send makes one attempt, and reads the response.
func (c *Client) send(ctx context.Context, via *http.Transport, server int, r request, patience time.Duration) response {
	const slowestBytesPerSecond = 256 << 10
	patience += time.Duration(len(r.body)/slowestBytesPerSecond) * time.Second
	ctx, cancel := r.withPatience(ctx, patience)
	defer cancel()
	defer func() {
		// A firewall that has dropped one idle connection has dropped the others too.
		if context.Cause(ctx) == errSilence {
			via.CloseIdleConnections()
		}
	}()
	result, body := c.begin(ctx, via, server, r)
	if body == nil {
		return result
	}
	defer body.Close()
	if r.onSuccess != nil {
		r.onSuccess()
	}
	var err error
	if result.body, err = io.ReadAll(reportingProgress(ctx, body)); err != nil {
		return response{isSent: true, isBroken: true, err: unreachable(cmp.Or(r.endpoint, c.endpoints()[server]), err)}
	}
	return result
}

func errorIn(body []byte) *Error {
	var document struct{ Error *Error }
	if json.Unmarshal(body, &document) != nil || document.Error == nil || document.Error.Code == "" {
		return nil
	}
	return document.Error
}

// isServerFailure reports whether another server can do better.
func (r response) isServerFailure() bool {
	return r.err != nil && !r.isReply() && (r.status == 0 || r.status >= 500)
}

// isReply reports whether the response is the cluster's decision about a write or a wait.
func (r response) isReply() bool {
	return r.isNews || r.header.Get("Folkmoot-Next-Request") != "" || r.header.Get("Folkmoot-Wait-Ended") != ""
}

// decode returns the response's error, or else parses its body.
func (r response) decode(into any) *Error {
	if r.err != nil {
		return r.err
	}
	if err := json.Unmarshal(r.body, into); err != nil {
		failure := ErrBadReply.because("cannot read the response: %w", err)
		failure.OutcomeUnknown = r.isReply()
		return failure
	}
	return nil
}

func marshal(value any) ([]byte, error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(value)
	return bytes.TrimSpace(text.Bytes()), err
}

// newRequest takes only bodies of this package's own types, which JSON can always represent.
func newRequest(method, path string, body any) request {
	encoded, err := marshal(body)
	if err != nil {
		panic(err)
	}
	return request{method: method, path: path, body: encoded}
}

// checkPath refuses what would name another node after its way through a URL or JSON. The cluster checks
// the rest.
func checkPath(path string) *Error {
	if !strings.HasPrefix(path, "/") || !utf8.ValidString(path) || strings.Contains(path, "//") ||
		strings.Contains(path, "/./") || strings.Contains(path, "/../") {
		return ErrBadPath.because("invalid path %q: write one such as /app/config", path)
	}
	return nil
}

func escapePath(path string) string { return (&url.URL{Path: path}).EscapedPath() }

// value is the form of bytes in JSON.
type value struct {
	Text *string `json:"data"`
	Hex  hexText `json:"data_hex"`
}

type hexText []byte

func (h *hexText) UnmarshalText(text []byte) (err error) {
	*h, err = hex.DecodeString(string(text))
	return err
}

func (v value) bytes() []byte {
	if v.Text != nil {
		return []byte(*v.Text)
	}
	return v.Hex
}

func putValue(body object, data []byte) {
	// JSON needs six bytes for a control character, so a large value could exceed the limit of a body.
	if utf8.Valid(data) && !bytes.ContainsFunc(data, func(r rune) bool { return r < ' ' && r != '\n' && r != '\t' }) {
		body["data"] = string(data)
	} else {
		body["data_hex"] = hex.EncodeToString(data)
	}
}

const retryPause = retry.LongestPause

// sleep returns false if the context has ended.
func (s *Session) sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-s.client.after(duration):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// either returns a context that ends with the first of two.
func either(first, second context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(first)
	stop := context.AfterFunc(second, func() { cancel(context.Cause(second)) })
	return ctx, func() { stop(); cancel(nil) }
}

// signal wakes one goroutine. Signals that it has not received yet count as one.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

func (s signal) raise() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// isClosed reports whether a channel that carries no values is closed.
func isClosed(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}
