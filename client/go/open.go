package folkmoot

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

// opening is an attempt to open a session at one server.
type opening struct {
	server int
	sent   instant
	copies []request
	result response
}

// open tries the servers in turn. An attempt continues beside the next one, because it may be waiting for a
// slow commit, which each other server would need too.
func (s *Session) open(caller context.Context) *Error {
	config := s.client.config
	ctx, cancel := s.within(caller, config.ConnectTimeout)
	defer cancel()
	servers := s.client.round(s.home)
	count := len(servers)
	// A silent server must leave time for the others.
	patience := min(config.ConnectTimeout/time.Duration(count), writePatience)
	failures := make([]*Error, count)
	mayHelp := func(failure *Error) bool { return failure == nil || failure.Retryable }
	ended, running, started := make(chan opening), 0, 0
	defer func() {
		for cancel(); running > 0; running-- {
			<-ended
		}
	}()
	// With the same secrets, a repetition finds the session that a lost attempt has opened.
	var failed []request
	var pause retry.Backoff
	for due, done := time.After(0), ctx.Done(); (done != nil || running > 0) && slices.ContainsFunc(failures, mayHelp); {
		select {
		case <-done:
			done = nil
		case <-due:
			next := opening{server: servers[started%count], sent: s.client.now(), copies: failed}
			if failed = nil; next.copies == nil {
				var err *Error
				if next.copies, err = openRequests(config.SessionTimeout); err != nil {
					return err
				}
			}
			due, running, started = time.After(patience), running+1, started+1
			go func() {
				next.result = s.sendOpening(ctx, next, patience)
				ended <- next
			}()
		case last := <-ended:
			running--
			err := s.begin(ctx, last)
			if err == nil || last.result.status != 0 && !err.Retryable && err.Code != ErrBadReply {
				return err
			}
			if turn := slices.Index(servers, last.server); ctx.Err() == nil || failures[turn] == nil {
				failures[turn] = err
			}
			if failed = last.copies; ctx.Err() == nil {
				due = s.client.after(pause.Next(retryPause))
			}
		}
	}
	if err := s.ended(); err != nil {
		return err
	}
	return notOpened(ctx, failures)
}

// sendOpening first checks the cluster of a learned server, because the reply to an opening does not name it. If
// that server refuses the credential, it may belong to another cluster. So its failure has no status, and ends no opening.
func (s *Session) sendOpening(ctx context.Context, attempt opening, patience time.Duration) response {
	endpoint := s.client.endpoints()[attempt.server]
	if s.client.isLearned(endpoint) {
		if _, err := s.client.identify(ctx, s.pools().heartbeats, endpoint); err != nil {
			return response{err: err}
		}
	}
	// Another server can have taken the place since the check.
	copies := slices.Clone(attempt.copies)
	for i := range copies {
		copies[i].endpoint = endpoint
	}
	return s.sendCopies(ctx, s.pools().heartbeats, attempt.server, openPatience, s.pace.vitalPauses(patience), copies...)
}

// openRequests returns the copies of an attempt. Requests that overlap need different secrets, or each would
// abort the one before. Their spare sessions hold nothing, and expire.
func openRequests(timeout time.Duration) ([]request, *Error) {
	body := object{"timeout_ms": timeout.Milliseconds(), "pid": os.Getpid()}
	if host, err := os.Hostname(); err == nil {
		body["host"] = host
	}
	if len(os.Args) > 0 {
		body["program"] = filepath.Base(os.Args[0])
	}
	copies := make([]request, balancedAttempts)
	for i := range copies {
		var secret [32]byte
		if _, err := rand.Read(secret[:]); err != nil {
			return nil, ErrConfiguration.because("the system provides no random bytes: %w", err)
		}
		body["secret"] = hex.EncodeToString(secret[:])
		copies[i] = newRequest("POST", "/v1/sessions", body)
	}
	return copies, nil
}

// begin starts the session's tasks, or returns the failure of the attempt.
func (s *Session) begin(ctx context.Context, attempt opening) *Error {
	var opened struct {
		terms
		Session string
		ID      uint64
		Timeout uint64 `json:"timeout_ms"`
		Number  uint64 `json:"next_request"`
		Sync    bool
	}
	if err := attempt.result.decode(&opened); err != nil {
		return err
	}
	if opened.Session == "" || opened.Next == 0 {
		return ErrBadReply.because("%s is not a Folkmoot server: check the endpoint", s.client.endpoints()[attempt.server])
	}
	s.id, s.header, s.timeout = opened.ID, opened.Session, millis(opened.Timeout)
	s.mu.Lock()
	s.extendLocked(opened.from(attempt.sent))
	s.mu.Unlock()
	s.recordSignOfLife()
	s.client.recordRecovery()
	s.pace.record(attempt.result)
	s.pace.recordVital(attempt.result)
	if opened.Sync && !s.isSyncBlocked(ctx, attempt.server, millis(opened.Next)) {
		s.mechanism = newSyncLoop(s, opened.Number)
	} else {
		s.mechanism = newPolling(s, opened.Number)
	}
	s.move(nil, attempt.server)
	if !s.spawn(func() { s.mechanism.keepAlive(attempt.sent, millis(opened.Next)) }) || !s.spawn(s.watchClock) ||
		!s.spawn(s.returnHome) {
		return s.ended()
	}
	if s.client.config.LearnServers {
		s.spawn(s.keepLearning)
	}
	return nil
}

// requestEnd repeats the request that closes the session, until the cluster answers or the context ends. Each
// server gets the time patience.
func (s *Session) requestEnd(ctx context.Context, patience time.Duration) *Error {
	closing := request{method: "DELETE", path: "/v1/session", session: s.header}
	var pause retry.Backoff
	for server := s.currentLink().server; ; server = s.client.serverAfter(server) {
		result := s.sendVital(ctx, server, patience, closing)
		if result.err == nil || !result.err.Retryable && result.status != 0 {
			return result.err
		}
		if !s.sleep(ctx, pause.Next(retryPause)) {
			return gaveUp(ctx.Err(), true, result.err)
		}
	}
}

func notOpened(ctx context.Context, failures []*Error) *Error {
	code, isRetryable, causes := ErrNoServerReachable, false, []any{}
	if ctx.Err() != nil {
		causes = append(causes, reasonOf(ctx))
	}
	for _, failure := range failures {
		if failure == nil {
			continue
		}
		// The failures of other servers must not hide a refused credential.
		if failure.Code != ErrNoServerReachable && code != ErrUnauthenticated && code != ErrAccessDenied {
			code = failure.Code
		}
		isRetryable = isRetryable || failure.Retryable
		if failure.wrapped != nil {
			causes = append(causes, failure.wrapped)
		} else {
			causes = append(causes, Code(failure.Message))
		}
	}
	err := code.because("cannot open a session: %w"+strings.Repeat("; %w", len(causes)-1), causes...)
	err.Retryable = isRetryable
	return err
}
