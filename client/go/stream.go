package folkmoot

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"time"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

// streamSilence is the time after which a stream counts as broken. Servers send something every 15 s.
const streamSilence = 20 * time.Second

const commentHeader = "Folkmoot-Comment-Ms"

// streamSteady is the age from which a stream resets the backoff. Events do not, because a server sends one
// at the start of each stream, even if it ends the stream immediately afterwards.
const streamSteady = 5 * time.Second

var errMoved = errors.New("the stream continues at the server of the session")

// stream is a stream of server-sent events that continues at any server.
type stream struct {
	// path returns the request for the next connection.
	path func() string
	// handle receives each event but the last. After an error, the stream ends, or continues at another
	// server if the error is retryable.
	handle func(name string, data []byte) *Error
}

// follow returns the error that has ended the stream, or nil if the context has.
func (s *Session) follow(ctx context.Context, events stream) *Error {
	s.listeners.Add(1)
	defer s.listeners.Add(-1)
	s.mechanism.noticeStream()
	var pause retry.Backoff
	var compacted *Error
	var reported Code
	fresh, wasRefused := s.freshnessIn(ctx), false
	initial := s.patience(streamSilence)
	initial.next = min(initial.next, s.client.eventQuiet)
	histories, patience := s.client.serverCount(), initial
	if s.client.mayBeBalanced() {
		histories = balancedAttempts
	}
	for server, tried := s.currentLink().server, 0; ; {
		began := s.client.now()
		attempt, cancel := s.accompany(ctx, server)
		hasEvents, err := s.listen(attempt, server, events, patience.next)
		cancel()
		fresh.interrupt(err)
		if ctx.Err() != nil {
			return nil
		}
		if s.client.mayBeBalanced() {
			// The idle connections can lead to the same server.
			s.pools().requests.CloseIdleConnections()
		}
		if patience.record(err); hasEvents {
			compacted, tried, patience, reported = nil, 0, initial, ""
			if began.until(s.client.now()) >= streamSteady {
				pause, wasRefused = retry.Backoff{}, false
			}
		}
		if err.Code == ErrCompacted {
			compacted = err
		} else if hasEvents && !wasRefused && s.client.mayBeRenewed(err) {
			// A stream has the credential with which it began. Its server is healthy, and can accept the present one.
			wasRefused = true
			continue
		} else if !err.Retryable && err.Code != ErrNoServerReachable {
			return err
		}
		if fresh.onFailure != nil && err.Code != reported && context.Cause(attempt) != errMoved {
			reported = err.Code
			fresh.onFailure(err)
		}
		// Another server can have a longer history.
		if compacted != nil {
			if tried++; tried >= max(histories, s.client.serverCount()) {
				return compacted
			}
		}
		if !s.sleep(ctx, pause.Next(retryPause)) {
			return nil
		}
		// The search for a longer history must not skip a server.
		if context.Cause(attempt) == errMoved && compacted == nil {
			server = s.currentLink().server
		} else {
			server = s.client.serverAfter(server)
		}
	}
}

// accompany returns the context for a stream at a server. It ends with errMoved when the session leaves
// that server, or after the stream has been apart from the session for a time.
func (s *Session) accompany(ctx context.Context, server int) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func(link *link) {
		defer cancel(errMoved)
		// A stream detects a broken connection first, so it can arrive before the session.
		for ; link.server != server; link = s.currentLink() {
			select {
			case <-link.ctx.Done():
				if s.ctx.Err() != nil {
					return
				}
			case <-s.client.after(s.returnPause()):
				return
			case <-ctx.Done():
				return
			}
		}
		select {
		case <-link.ctx.Done():
		case <-ctx.Done():
		}
	}(s.currentLink())
	return ctx, func() { cancel(nil) }
}

// listen reads the events of one connection until it fails. patience limits the wait for its beginning,
// except at the server of the session.
func (s *Session) listen(ctx context.Context, server int, events stream, patience time.Duration) (hasEvents bool, _ *Error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	fresh := s.freshnessIn(ctx)
	r, longest := request{method: "GET", path: events.path()}, streamSilence
	if s.client.mayBeBalanced() || server != s.currentLink().server {
		// Heartbeats and probes do not show whether this server hangs.
		r.commentAfter = min(s.timeout/5, s.client.eventQuiet)
	} else {
		patience = streamSilence
	}
	ctx, silence := afterSilence(ctx, patience, func() { cancel(errSilence) })
	defer silence.stop()
	result, body := s.client.begin(ctx, s.pools().requests, server, r)
	if body == nil {
		return false, result.err
	}
	defer body.Close()
	if r.commentAfter != 0 && result.header.Get(commentHeader) != "" {
		longest = min(longest, max(s.timeout*2/3, time.Second), s.client.eventQuiet*3/2)
	}
	lines := bufio.NewReader(timedReader{body, silence, longest})
	var name string
	var data []byte
	for {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			if context.Cause(ctx) == errSilence {
				s.pace.suspect()
			}
			return hasEvents, unreachable(s.client.endpoints()[server], err)
		}
		line = bytes.TrimRight(line, "\r\n")
		field, text, _ := bytes.Cut(line, []byte(":"))
		switch text = bytes.TrimPrefix(text, []byte(" ")); {
		case string(field) == "event":
			name = string(text)
		case string(field) == "data":
			data = text
		case len(line) > 0 && len(field) == 0:
			fresh.prolong()
		case len(line) > 0 || name == "":
		case name == "end":
			if failure := errorIn(data); failure != nil {
				return hasEvents, failure
			}
			name = ""
		default:
			if failure := events.handle(name, data); failure != nil {
				return hasEvents, failure
			}
			hasEvents, name, data = true, "", nil
		}
	}
}

// timedReader runs a timer during each read. Neither a slow consumer nor a long line is a failure of the server.
type timedReader struct {
	from    io.Reader
	silence *silenceTimer
	longest time.Duration
}

func (r timedReader) Read(into []byte) (int, error) {
	r.silence.restart(r.longest)
	defer r.silence.stop()
	return r.from.Read(into)
}

// feed is the lifetime of a task that follows the cluster in the background.
type feed struct {
	cancel context.CancelFunc
	begun  signal
	done   chan struct{}
	err    *Error
	fresh  *freshness
}

// prepare returns the context that Close ends.
func (f *feed) prepare(parent context.Context, c *Client, s *Session) (open context.Context) {
	open, f.cancel = context.WithCancel(parent)
	f.begun, f.done, f.fresh = newSignal(), make(chan struct{}), &freshness{client: c, confirmed: c.now()}
	f.fresh.session.Store(s)
	return open
}

// start runs the task until the context or the session ends, or Close is called. It returns once the task
// has raised begun. cleanUp runs when Err has its final value.
func (f *feed) start(ctx context.Context, s *Session, task func(context.Context) *Error, cleanUp func()) *Error {
	open := f.prepare(s.ctx, s.client, s)
	isStarted := s.spawn(func() {
		defer cleanUp()
		defer close(f.done)
		both, stop := either(ctx, open)
		defer stop()
		defer f.cancel()
		if s.unsettled.wait(both) {
			f.err = task(context.WithValue(both, freshnessKey{}, f.fresh))
		}
		if f.err == nil && (ctx.Err() != nil || s.ctx.Err() != nil) {
			f.err = s.interrupted(ctx, nil)
		}
	})
	if !isStarted {
		f.cancel()
		return s.ended()
	}
	select {
	case <-f.begun:
		return nil
	case <-f.done:
		if len(f.begun) > 0 {
			return nil
		}
		return f.err
	case <-time.After(s.client.config.RequestTimeout):
		f.Close()
		return gaveUp(context.DeadlineExceeded, false, nil)
	}
}

// Close stops following the cluster.
func (f *feed) Close() {
	f.cancel()
	<-f.done
}

// Err returns the reason why following has ended: a refusal, or the end of the session or the context. It
// is nil until then, and after Close.
func (f *feed) Err() error {
	select {
	case <-f.done:
		return f.err.plain()
	default:
		return nil
	}
}

// deliver sends a value, unless the context ends first.
func deliver[T any](ctx context.Context, to chan<- T, value T) bool {
	select {
	case to <- value:
		return true
	case <-ctx.Done():
		return false
	}
}
