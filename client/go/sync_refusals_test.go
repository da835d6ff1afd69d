package folkmoot_test

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	. "github.com/folkmoot/folkmoot/client/go"
)

// lostThenRefused loses the response to the first request with a word, and refuses the second.
func lostThenRefused(word string) *tap {
	var attempts atomic.Int64
	return &tap{intercept: func(_ *http.Request, body []byte, send func() (*http.Response, error)) (*http.Response, error) {
		if !bytes.Contains(body, []byte(word)) {
			return send()
		}
		switch attempts.Add(1) {
		case 1:
			Must(send()).Body.Close()
			return page(http.StatusBadGateway)
		case 2:
			return page(http.StatusForbidden)
		}
		return send()
	}}
}

func TestAGrantThatTheServerReleasesReachesNoCaller(t *testing.T) {
	cluster := server(t, "lock", "queue")
	other := cluster.Session(t)
	s := open(t, lostThenRefused("withdrawn-lock").in(cluster.Config()))
	_, err := NewLock(s, Locks, "withdrawn-lock").Acquire(ctx)
	Equal(t, err != nil, true)
	Is(t, Must(NewLock(other, Locks, "withdrawn-lock").TryAcquire(ctx)).Release(ctx), nil)

	queue := NewQueue(other, Queues, "withdrawn-item")
	Is(t, queue.Put(ctx, 1), nil)
	s = open(t, lostThenRefused("withdrawn-item").in(cluster.Config()))
	_, err = NewQueue(s, Queues, "withdrawn-item").Take(ctx)
	Equal(t, err != nil, true)
	Equal(t, Must(queue.TryTake(ctx)).Attempt, 1)
}

// withdrawal describes a hold that the session withdraws after the server has granted it.
type withdrawal struct {
	mount, name string
	// With givesUp, the hold's caller gives up before the reply.
	givesUp bool
	// With hasRepeat, a second caller gets the same grant before the server releases it, and gives up.
	hasRepeat bool
	// With refusesReleases, the proxy refuses each call of the operation release.
	refusesReleases bool
}

// run requires that the lock ends up free, and that the session keeps another one. It returns the number of the
// session's own calls of release.
func (w withdrawal) run(t *testing.T) (releases int) {
	cluster := server(t, "lock")
	first, cancelFirst := context.WithCancel(ctx)
	defer cancelFirst()
	second, cancelSecond := context.WithCancel(ctx)
	defer cancelSecond()
	var s *Session
	var lose, repeat sync.Once
	var isRefused atomic.Bool
	var calls sync.Map
	repeated := make(chan error, 1)
	network := &tap{intercept: func(_ *http.Request, body []byte, send func() (*http.Response, error)) (*http.Response, error) {
		// Only the first caller's argument has this limit.
		if bytes.Contains(body, []byte(`"wait_ms":987654`)) {
			status := http.StatusForbidden
			lose.Do(func() { Must(send()).Body.Close(); status = http.StatusBadGateway })
			if status == http.StatusForbidden && w.hasRepeat {
				repeat.Do(func() {
					before := Wishes(s)
					go func() { repeated <- errorOf(s.Hold(second, w.mount, map[string]any{"name": w.name})) }()
					Eventually(t, "the second hold", func() bool { return Wishes(s) > before })
				})
			}
			isRefused.Store(true)
			return page(status)
		}
		var request struct {
			Wishes []struct {
				ID    uint64
				Write struct{ Body struct{ Operation string } }
			}
		}
		if err := json.Unmarshal(body, &request); err != nil {
			return nil, err
		}
		for _, wish := range request.Wishes {
			if wish.Write.Body.Operation == "release" {
				if calls.Store(wish.ID, true); w.refusesReleases {
					return page(http.StatusForbidden)
				}
			}
		}
		if isRefused.Load() && w.givesUp && bytes.Contains(body, []byte(`"wanted":false`)) {
			cancelFirst()
		}
		if isRefused.Load() && bytes.Contains(body, []byte(`"name":"`+w.name+`"`)) {
			cancelSecond()
		}
		return send()
	}}
	s = open(t, network.in(cluster.Config()))
	kept := Must(NewLock(s, Locks, w.name+"-kept").Acquire(ctx))
	_, err := s.Hold(first, w.mount, map[string]any{"name": w.name, "wait_ms": 987654})
	if w.givesUp {
		Is(t, err, context.Canceled)
	} else {
		Is(t, err, ErrBadReply)
	}
	if w.hasRepeat {
		Is(t, Receive(t, repeated), context.Canceled)
	}

	// Without other wishes, the reply has arrived, so its turn has begun.
	Eventually(t, "the end of the turn", func() bool { return s.Err() != nil || Wishes(s) == 1 && GrantTurns(s) == 1 })
	Is(t, s.Err(), nil)
	Is(t, errorOf(NewLock(cluster.Session(t), w.mount, w.name).TryAcquire(ctx)), nil)
	Is(t, kept.Err(), nil)
	Is(t, kept.Release(ctx), nil)
	calls.Range(func(_, _ any) bool { releases++; return true })
	return releases
}

func TestAWithdrawnHoldDoesNotEndItsSessionIfTheProxyKeepsRefusing(t *testing.T) {
	for _, w := range []withdrawal{
		{name: "alone"},
		{name: "abandoned", givesUp: true},
		{name: "repeated-without-a-count", hasRepeat: true},
	} {
		w.mount, w.refusesReleases = Locks, true
		t.Run(w.name, func(t *testing.T) { Equal(t, w.run(t), 0) })
	}
}

func TestAWithdrawnHoldReleasesOnlyTheRepeatOfAReentrantLock(t *testing.T) {
	server(t).Run(t, "mount", "add", "/withdrawn", "lock", "--config", `{"reentrant":true}`)
	Equal(t, withdrawal{mount: "/withdrawn", name: "counted", hasRepeat: true}.run(t), 1)
}

func TestAWriteWhoseResponseIsCutShortGetsItsReply(t *testing.T) {
	var isCut atomic.Bool
	network := &tap{intercept: func(_ *http.Request, body []byte, send func() (*http.Response, error)) (*http.Response, error) {
		response, err := send()
		if err == nil && bytes.Contains(body, []byte("cut-short")) && !isCut.Swap(true) {
			whole := Must(io.ReadAll(response.Body))
			response.Body.Close()
			response.Body = io.NopCloser(bytes.NewReader(whole[:len(whole)/2]))
		}
		return response, err
	}}
	_, err := open(t, network.in(server(t).Config())).Create(ctx, "/cut-short", nil)
	Is(t, err, nil)
	Equal(t, isCut.Load(), true)
}

func TestAMalformedOutcomeStillReleasesTheLock(t *testing.T) {
	lock := NewLock(server(t, "lock").Session(t), Locks, "malformed-outcome")
	Is(t, Must(lock.Acquire(ctx)).ReleaseWith(ctx, json.RawMessage("\"\xff\"")), ErrBadRequest)
	Is(t, Must(lock.TryAcquire(ctx)).Release(ctx), nil)

	// The same session would get its grant again even if the server still had it.
	Is(t, Must(lock.Acquire(ctx)).ReleaseWith(ctx, json.RawMessage("\"\xff\"")), ErrBadRequest)
	other := NewLock(server(t).Session(t), Locks, "malformed-outcome")
	Is(t, Must(other.Acquire(ctx)).Release(ctx), nil)
}

func TestAnElectionMakesNoCacheOlderThanItself(t *testing.T) {
	var isLeaderless atomic.Bool
	network := &tap{intercept: func(_ *http.Request, _ []byte, send func() (*http.Response, error)) (*http.Response, error) {
		if !isLeaderless.Load() {
			return send()
		}
		body := strings.NewReader(`{"error": {"code": "no-leader", "message": "an election", "retryable": true}}`)
		return &http.Response{StatusCode: http.StatusServiceUnavailable, Body: io.NopCloser(body)}, nil
	}}
	client := Must(New(network.in(server(t).Config())))
	defer client.Close()
	began := time.Now()
	cache := Must(client.Cache(ctx, "/elected"))
	isLeaderless.Store(true)
	Eventually(t, "an age", func() bool { return cache.Age() > 0 })
	Equal(t, cache.Age() <= time.Since(began), true)
	isLeaderless.Store(false)
}

func TestTheLockOfAClientWaitsWhileItsMountIsThrottled(t *testing.T) {
	// The lock is taken, so the first request for it is refused. The network gives that refusal another reason.
	cluster := server(t, "lock")
	held := Must(NewLock(cluster.Session(t), Locks, "throttled").Acquire(ctx))
	var isRefused atomic.Bool
	network := &tap{intercept: func(_ *http.Request, body []byte, send func() (*http.Response, error)) (*http.Response, error) {
		if !bytes.Contains(body, []byte(`"shared":false`)) || isRefused.Swap(true) {
			return send()
		}
		copy(body, bytes.Replace(body, []byte(`"shared":false`), []byte(`"wait_ms":   0`), 1))
		response := Must(send())
		defer response.Body.Close()
		reasons := strings.NewReplacer(`"held"`, `"mount-throttled"`, `"retryable":false`, `"retryable":true`)
		text := reasons.Replace(string(Must(io.ReadAll(response.Body))))
		Equal(t, strings.Contains(text, "mount-throttled"), true)
		Is(t, held.Release(ctx), nil)
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(text))}, nil
	}}
	client := Must(New(network.in(cluster.Config())))
	defer client.Close()
	Is(t, Must(client.Lock(ctx, Locks, "throttled")).Release(ctx), nil)
	Equal(t, isRefused.Load(), true)
}

func TestALockThatGivesUpOnAThrottledMountNamesBothReasons(t *testing.T) {
	cluster := server(t, "lock")
	Must(NewLock(cluster.Session(t), Locks, "stays-throttled").Acquire(ctx))
	network := &tap{intercept: func(_ *http.Request, body []byte, send func() (*http.Response, error)) (*http.Response, error) {
		if !bytes.Contains(body, []byte(`"shared":false`)) {
			return send()
		}
		copy(body, bytes.ReplaceAll(body, []byte(`"shared":false`), []byte(`"wait_ms":   0`)))
		response, err := send()
		if err != nil {
			return nil, err
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		reasons := strings.NewReplacer(`"held"`, `"mount-throttled"`, `"retryable":false`, `"retryable":true`)
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(reasons.Replace(string(text))))}, err
	}}
	client := Must(New(network.in(cluster.Config())))
	defer client.Close()
	Must(client.Session(ctx))
	// The deadline can pass during a pause or during an attempt.
	brief, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	_, err := client.Lock(brief, Locks, "stays-throttled")
	Is(t, err, context.DeadlineExceeded)
	Is(t, err, ErrNoAnswer)
	Is(t, err, ErrMountThrottled)
}
