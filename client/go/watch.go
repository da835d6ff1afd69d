package folkmoot

import (
	"context"
	"fmt"
	"net/url"
	"sync/atomic"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

// ChangeKind is the kind of a [Change].
type ChangeKind string

// The kinds of changes. A snapshot has only Existing.
const (
	Created  ChangeKind = "created"
	Set      ChangeKind = "set"
	Deleted  ChangeKind = "deleted"
	Existing ChangeKind = "is"
)

// Change is a change of a node, or a node of a snapshot.
type Change struct {
	Path    string
	Kind    ChangeKind
	Version uint64
	// Data is nil without [WithData].
	Data []byte
	// Stat is nil outside a snapshot.
	Stat *Stat
}

// Event has all watched changes of one transaction, or the snapshot.
type Event struct {
	Zxid       Zxid
	Changes    []Change
	IsSnapshot bool
}

// Watch is a stream of transactions. They arrive whole, in order and once, also across failovers. An
// event can arrive after a response that reflects it: compare their zxids.
type Watch struct {
	feed
	events   chan Event
	position atomic.Uint64
}

// Events returns a channel that is closed when the watch ends. Then check Err: after [ErrCompacted], no
// reachable server has the missing events, and you must begin again with [WithSnapshot].
func (w *Watch) Events() <-chan Event { return w.events }

// Position returns a zxid up to which all events were received. It is exact once the watch has ended:
// pass it to [WithAfter] to continue, for example in another session.
func (w *Watch) Position() Zxid { return Zxid(w.position.Load()) }

// Watch follows a node, which need not exist. It returns when the watch has begun, which then lasts until
// the context or the session ends, or until Close. It has the options [WithChildren], [WithRecursive],
// [WithData], and either [WithSnapshot] or [WithAfter].
//
// Beyond 256 watches in a session, and with servers of release 0.1.2 or earlier, each watch has a connection, and
// counts as a session. So prefer one recursive watch to many small ones.
func (s *Session) Watch(ctx context.Context, path string, opts ...Option) (*Watch, error) {
	o, err := collect("Watch", opts, "WithChildren", "WithRecursive", "WithData", "WithSnapshot", "WithAfter")
	if err != nil {
		return nil, err
	}
	if o.snapshot && o.from != nil {
		return nil, ErrBadArguments.because("a snapshot shows the present: remove WithSnapshot or WithAfter")
	}
	w := &Watch{events: make(chan Event)}
	if o.from != nil {
		w.position.Store(uint64(*o.from))
	}
	task := func(ctx context.Context) *Error {
		return s.watch(ctx, path, o, func(event Event) {
			if !event.IsSnapshot && len(event.Changes) == 0 {
				w.position.Store(uint64(event.Zxid))
				w.begun.raise()
				return
			}
			w.begun.raise()
			if deliver(ctx, w.events, event) {
				w.position.Store(uint64(event.Zxid))
			}
		})
	}
	if err := w.start(ctx, s, task, func() { close(w.events) }); err != nil {
		return nil, err
	}
	return w, nil
}

// watch passes on each event until the context ends. An event without changes reports progress.
func (s *Session) watch(ctx context.Context, path string, o options, receive func(Event)) *Error {
	if err := checkPath(path); err != nil {
		return err
	}
	return s.mechanism.watch(ctx, path, o, receive)
}

// listedChange is the form of a change in JSON.
type listedChange struct {
	value
	Path    string
	Change  ChangeKind
	Version uint64
	Stat    *Stat
}

func appendChanges(changes []Change, listed []listedChange) []Change {
	for _, c := range listed {
		changes = append(changes, Change{c.Path, c.Change, c.Version, c.bytes(), c.Stat})
	}
	return changes
}

// streamWatch is [mechanism.watch] with server-sent events.
func (s *Session) streamWatch(ctx context.Context, path string, o options, receive func(Event)) *Error {
	var changes []Change
	fresh := s.freshnessIn(ctx)
	resume := func() string {
		// The chunks of a broken snapshot are useless: the next one has another zxid.
		changes = nil
		query := url.Values{}
		if o.scope != "" {
			query.Set("scope", o.scope)
		}
		if o.data {
			query.Set("data", "true")
		}
		if o.from != nil {
			query.Set("from", fmt.Sprint(*o.from))
		} else if o.snapshot {
			query.Set("snapshot", "true")
			query.Set("stat", "true")
		}
		return withQuery("/v1/watch"+escapePath(path), query)
	}
	handle := func(name string, data []byte) *Error {
		if name != "transaction" && name != "snapshot" && name != "progress" {
			return nil
		}
		var event struct {
			Zxid    Zxid
			Last    bool
			Changes []listedChange
		}
		if err := (response{body: data}).decode(&event); err != nil {
			return err
		}
		// After an event that was not delivered, no later one may be.
		if ctx.Err() != nil {
			return s.interrupted(ctx, nil)
		}
		changes = appendChanges(changes, event.Changes)
		if name == "snapshot" && !event.Last {
			return nil
		}
		if o.from != nil {
			event.Zxid = max(event.Zxid, *o.from)
		}
		if name == "transaction" {
			fresh.prolong()
		} else {
			fresh.confirm(watchQuiet)
		}
		receive(Event{Zxid: event.Zxid, Changes: changes, IsSnapshot: name == "snapshot"})
		o.from, changes = &event.Zxid, nil
		return nil
	}
	return s.follow(ctx, stream{path: resume, handle: handle})
}

// mirror is a watch with values that begins with a snapshot, and with another one after a compaction.
func (s *Session) mirror(ctx context.Context, path, scope string, receive func(Event)) *Error {
	var pause retry.Backoff
	for {
		err := s.watch(ctx, path, options{scope: scope, data: true, snapshot: true, isCopy: true}, func(event Event) {
			if event.IsSnapshot || len(event.Changes) > 0 {
				receive(event)
			}
		})
		if err == nil || err.Code != ErrCompacted {
			return err
		}
		if !s.sleep(ctx, pause.Next(retryPause)) {
			return nil
		}
	}
}
