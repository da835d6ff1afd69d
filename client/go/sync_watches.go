package folkmoot

import (
	"context"
	"slices"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

const (
	// watchesPerSession limits the watches in the requests, because each request lists them all. Further ones use
	// server-sent events.
	watchesPerSession = 256
	// backlogBytesMax is the size of the unread changes from which a watch is left out of the requests.
	backlogBytesMax = 1 << 20
	// changeBytes is the size of a change beside its path and its value.
	changeBytes = 128
)

// errNeedsStream continues a watch with server-sent events.
var errNeedsStream = ErrWatchEnded.because("the watch needs a stream of its own")

// watchNews is the entry of a watch in a response.
type watchNews struct {
	ID   uint64
	Mark string
	// Zxid is nil until the watch has begun, and during a snapshot.
	Zxid     *Zxid
	Behind   bool
	Snapshot *struct {
		First, Last bool
		Changes     []listedChange
	}
	Transactions []struct {
		Zxid    Zxid
		Changes []listedChange
	}
	Error *Error

	received instant
	// failure is the result of a failed request, in place of all the above.
	failure *response
}

func (n *watchNews) isProgress() bool {
	return n.Snapshot == nil && len(n.Transactions) == 0 && n.Error == nil && n.failure == nil
}

func (n *watchNews) bytes() (sum int) {
	add := func(changes []listedChange) {
		for _, change := range changes {
			sum += changeBytes + len(change.Path) + len(change.bytes())
		}
	}
	if n.Snapshot != nil {
		add(n.Snapshot.Changes)
	}
	for _, transaction := range n.Transactions {
		add(transaction.Changes)
	}
	return sum
}

// subscription is the wish for a watch. It keeps the news for the watch's goroutine, so that a slow consumer never
// delays the loop.
type subscription struct {
	wish
	backlog      []watchNews
	backlogBytes int
	arrived      signal
}

func (it *subscription) push(news watchNews) {
	last := len(it.backlog) - 1
	if last >= 0 && (news.isProgress() && it.backlog[last].isProgress() || news.failure != nil && it.backlog[last].failure != nil) {
		it.backlog = it.backlog[:last]
	}
	it.backlog = append(it.backlog, news)
	it.backlogBytes += news.bytes()
	it.arrived.raise()
}

func (l *syncLoop) receiveWatch(news watchNews) {
	it := l.watches[news.ID]
	if it == nil {
		return
	}
	if it.mark != news.Mark {
		it.mark = news.Mark
		it.changed()
	}
	news.received = l.session.client.now()
	it.push(news)
	it.isPaused = it.backlogBytes >= backlogBytesMax
	if news.Error != nil {
		l.forget(&it.wish)
	}
}

func (l *syncLoop) interruptWatches(result response) {
	for _, it := range l.watches {
		it.push(watchNews{failure: &result})
	}
}

// subscribe returns nil if the requests have no room for another watch.
func (l *syncLoop) subscribe(path string, o options) *subscription {
	keys := object{"path": path, "data": o.data}
	if o.scope != "" {
		keys["scope"] = o.scope
	}
	if o.from != nil {
		keys["from"] = *o.from
	} else {
		keys["snapshot"] = o.snapshot
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.watches) >= watchesPerSession {
		return nil
	}
	it := &subscription{wish: wish{keys: keys}, arrived: newSignal()}
	l.add(&it.wish)
	it.moveTo(&l.steady)
	l.watches[it.id] = it
	l.wake.raise()
	return it
}

func (l *syncLoop) unsubscribe(it *subscription) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.forget(&it.wish)
	delete(l.watches, it.id)
}

// takeBacklog waits for news. It returns none if the context ends.
func (l *syncLoop) takeBacklog(ctx context.Context, it *subscription) []watchNews {
	for {
		select {
		case <-it.arrived:
		case <-ctx.Done():
			return nil
		}
		l.mu.Lock()
		backlog := it.backlog
		if it.backlog, it.backlogBytes = nil, 0; it.isPaused {
			it.isPaused = false
			l.wake.raise()
		}
		l.mu.Unlock()
		if len(backlog) > 0 {
			return backlog
		}
	}
}

func (l *syncLoop) watch(ctx context.Context, path string, o options, receive func(Event)) *Error {
	s := l.session
	reader := watchReader{options: o, fresh: s.freshnessIn(ctx), receive: receive}
	for pause := new(retry.Backoff); ; {
		err := l.follow(ctx, path, &reader)
		if ctx.Err() != nil {
			return nil
		}
		reader.fresh.lag()
		if !err.Retryable {
			// A stream asks each server for missing changes, is a session of its own with its own limits, and can
			// show a renewed credential. Otherwise it ends with the same error.
			return s.streamWatch(ctx, path, reader.options, receive)
		}
		reader.report(err)
		if !s.sleep(ctx, pause.Next(retryPause)) {
			return nil
		}
	}
}

// follow reads one subscription until an error, or until the context ends.
func (l *syncLoop) follow(ctx context.Context, path string, reader *watchReader) *Error {
	it := l.subscribe(path, reader.options)
	if it == nil {
		return errNeedsStream
	}
	defer l.unsubscribe(it)
	for ctx.Err() == nil {
		for _, news := range l.takeBacklog(ctx, it) {
			if err := reader.read(ctx, news); err != nil {
				return err
			}
		}
	}
	return nil
}

// watchReader turns the news of a watch into events.
type watchReader struct {
	// options continue the watch after the last event.
	options
	fresh   *freshness
	receive func(Event)
	// parts are those of an incomplete snapshot.
	parts    []Change
	hasBegun bool
	// reported is the code of the last failure since the last news.
	reported Code
}

func (r *watchReader) report(err *Error) {
	if r.fresh.onFailure != nil && err.Code != r.reported {
		r.reported = err.Code
		r.fresh.onFailure(err)
	}
}

func (r *watchReader) read(ctx context.Context, news watchNews) *Error {
	if failure := news.failure; failure != nil {
		// This watch can be the cause of the refusal, which would then end the session.
		if failure.isRefusal() && !r.hasBegun {
			return errNeedsStream
		}
		r.fresh.lag()
		r.report(failure.err)
		return nil
	}
	var events []Event
	if part := news.Snapshot; part != nil {
		if part.First {
			r.parts = nil
		}
		r.parts = appendChanges(r.parts, part.Changes)
		// A Watch has one snapshot, in which each node has its Stat.
		lacksStat := slices.ContainsFunc(part.Changes, func(c listedChange) bool { return c.Stat == nil })
		if !r.isCopy && (lacksStat || r.from != nil) {
			return errNeedsStream
		}
		if part.Last && news.Zxid != nil {
			events, r.parts = append(events, Event{Zxid: *news.Zxid, Changes: r.parts, IsSnapshot: true}), nil
		}
	}
	for _, transaction := range news.Transactions {
		events = append(events, Event{Zxid: transaction.Zxid, Changes: appendChanges(nil, transaction.Changes)})
	}
	if news.Zxid != nil {
		events = append(events, Event{Zxid: *news.Zxid})
		r.hasBegun, r.reported = true, ""
	}
	// A snapshot is current at its end, even if the server has not begun to follow the changes.
	if isCurrent := news.Zxid != nil && (!news.Behind || news.Snapshot != nil); isCurrent {
		// The next response can need its wait, and then its grace.
		r.fresh.confirmAt(news.received, 2*r.fresh.client.eventQuiet)
	} else {
		r.fresh.lag()
	}
	for _, event := range events {
		// After an event that was not delivered, no later one may be.
		if ctx.Err() != nil {
			return nil
		}
		r.receive(event)
		r.from = &event.Zxid
	}
	return news.Error
}
