package folkmoot

import (
	"bytes"
	"cmp"
	"container/list"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"time"
)

const (
	// These are the servers' limits for one request.
	wishesPerRequest   = 4096
	versionsPerRequest = 256
	// requestBytesMax stays below the usual limit of proxies. Only a request with a single wish is larger.
	requestBytesMax = 768 << 10
	// listedAlways is the number of the oldest waits, and of grants, that each request lists.
	listedAlways = 32
	// listingPause is the time for each listed wish after which a request lists the further ones again. Otherwise,
	// each write of a session with thousands of locks would carry them all.
	listingPause = 200 * time.Microsecond
)

// The states of a wish that the client acts on.
const (
	stateRevoked = "revoked"
	stateLost    = "lost"
	stateEnding  = "ending"
	stateEnded   = "ended"
)

// wishNews is the entry of a wish in a response.
type wishNews struct {
	ID            uint64
	State, Mark   string
	Again, Forget bool
	// Status is 0 unless a step has a result.
	Status      int
	Body        json.RawMessage
	Incarnation Zxid
	Partitions  *assignment
	Refused     string
	// until is the lease of the response, or nil.
	until *deadlines
}

// result returns the response that an ordinary request would have got.
func (n wishNews) result() response {
	result := response{status: n.Status, body: n.Body, isSent: true, isNews: true}
	if n.Status >= 300 {
		result.err = cmp.Or(errorIn(n.Body), ErrBadReply.because("the result of a write has the status %d, but no error", n.Status))
	}
	return result
}

// subject is the purpose of a wish. The loop calls it under its mutex.
type subject interface {
	// begin is called before the first version. It returns false to drop the wish.
	begin() bool
	// receive handles news. It returns false if the server is to send the same again.
	receive(news wishNews) bool
	// fail records a failed request. With isUnsent, the wish has no version.
	fail(result response, isUnsent bool)
	// postpone records a response that has left the version unanswered. The server can still execute it.
	postpone()
	// withdraw handles the refusal of a request for which the wish can be the cause. It returns false if the wish has
	// nothing left that it could omit.
	withdraw(refusal response) bool
}

// wish is an entry of the requests. A watch is one that has no subject, and never a version.
type wish struct {
	subject     subject
	id, version uint64
	// former is the version before that, or 0.
	former uint64
	mark   string
	// keys are the other keys of the entry. Call changed after a change.
	keys    object
	encoded []byte

	isUnwanted bool
	// isDue is true while the wish needs the next version.
	isDue bool
	// isPaused keeps the wish out of the requests.
	isPaused bool
	// roster is the list that has the wish at place, or nil.
	roster *list.List
	place  *list.Element
}

func (w *wish) changed() { w.encoded = nil }

// entry returns the JSON of the wish.
func (w *wish) entry() []byte {
	if w.encoded == nil {
		keys := maps.Clone(w.keys)
		keys["id"] = w.id
		if w.version != 0 {
			keys["version"] = w.version
		}
		if w.mark != "" {
			keys["mark"] = w.mark
		}
		if w.isUnwanted {
			keys["wanted"] = false
		}
		w.encoded = newRequest("", "", keys).body
	}
	return w.encoded
}

// moveTo puts the wish at the end of a list, unless it is in that list. With nil, it is in none.
func (w *wish) moveTo(roster *list.List) {
	if w.roster == roster {
		return
	}
	if w.roster != nil {
		w.roster.Remove(w.place)
	}
	if w.roster = roster; roster != nil {
		w.place = roster.PushBack(w)
	}
}

// wishList has a session's wishes, numbers their changes, and chooses those of each request.
type wishList struct {
	// wake is raised after a change that cannot wait for the next request.
	wake   signal
	lastID uint64
	wishes map[uint64]*wish
	// numbered has the wishes of the versions after answered. due has those that need one, and can have others.
	answered      uint64
	numbered, due []*wish
	// steady has the members and the watches, which each request lists. waiting has the wishes that await a
	// result, from the oldest on, and resting has the others.
	steady, waiting, resting list.List

	// listAt is the time from which a request lists all wishes again. listings counts those requests.
	listAt   time.Time
	listings int
	// bytesMax shrinks if a proxy finds a request too large.
	bytesMax int
	// The versions up to aloneUntil get a request each, so that a refusal shows its cause.
	aloneUntil uint64
	// wasLarge is true after a request whose versions took more than half of its room. The next one has none, so that
	// the members and watches fit.
	wasLarge bool
}

func (l *wishList) add(w *wish) {
	l.lastID++
	w.id = l.lastID
	l.wishes[w.id] = w
}

func (l *wishList) forget(w *wish) {
	delete(l.wishes, w.id)
	w.isDue = false
	w.moveTo(nil)
}

func (l *wishList) needVersion(w *wish) {
	if !w.isDue && l.wishes[w.id] == w {
		w.isDue = true
		l.due = append(l.due, w)
		l.wake.raise()
	}
}

// giveUp has the server cancel, release or leave.
func (l *wishList) giveUp(w *wish) {
	if !w.isUnwanted {
		w.isUnwanted = true
		w.changed()
		l.needVersion(w)
	}
}

// batch is the content of one request.
type batch struct {
	answered        uint64
	wishes, watches [][]byte
	bytes, bytesMax int
	// versions has the wishes of the versions after answered. The last fresh ones were never sent before.
	versions []*wish
	fresh    int
	// waitMax ends the request in time for the wishes that it omits.
	waitMax time.Duration
	sent    instant
	// isListing is true if the request lists all wishes for which it has room.
	isListing bool
}

func (b *batch) count() int { return len(b.wishes) + len(b.watches) }

func (b *batch) hasRoomFor(w *wish) bool {
	return b.count() == 0 || b.bytes+len(w.entry()) <= b.bytesMax && len(b.wishes) < wishesPerRequest
}

func (b *batch) add(w *wish) {
	if w.subject == nil {
		b.watches = append(b.watches, w.entry())
	} else {
		b.wishes = append(b.wishes, w.entry())
	}
	b.bytes += len(w.entry())
}

func (b *batch) body(seen uint64, wait time.Duration) []byte {
	body := fmt.Appendf(make([]byte, 0, b.bytes+b.count()+128), `{"answered":%d,"wait_ms":%d,`, b.answered, wait.Milliseconds())
	if seen != 0 {
		body = fmt.Appendf(body, `"seen":%d,`, seen)
	}
	comma := []byte(",")
	return fmt.Appendf(body, `"wishes":[%s],"watches":[%s]}`, bytes.Join(b.wishes, comma), bytes.Join(b.watches, comma))
}

// compose returns the next request. Without mayNumber, it has no new version.
func (l *wishList) compose(mayNumber bool) *batch {
	b := &batch{answered: l.answered, bytesMax: l.bytesMax, waitMax: math.MaxInt64}
	isAlone := l.answered < l.aloneUntil && len(l.numbered) > 0
	switch {
	case l.wasLarge:
		b.waitMax = 0
	case isAlone:
		b.bytesMax = 0
		l.addVersions(b, false)
	default:
		l.addVersions(b, mayNumber)
	}
	l.wasLarge = len(b.versions) > 0 && b.bytes > l.bytesMax/2
	if b.bytes <= b.bytesMax {
		l.addOthers(b)
	}
	return b
}

// addVersions adds the unanswered versions, and then numbers the changes for which the request has room.
func (l *wishList) addVersions(b *batch, mayNumber bool) {
	add := func(w *wish) {
		// If a wish changes while its version is unanswered, the server asks for another one.
		w.isDue = false
		b.add(w)
		b.versions = append(b.versions, w)
	}
	for _, w := range l.numbered {
		if !b.hasRoomFor(w) {
			return
		}
		add(w)
	}
	for ; mayNumber && len(l.due) > 0 && len(l.numbered) < versionsPerRequest; l.due = l.due[1:] {
		w := l.due[0]
		switch {
		case !w.isDue:
		case !b.hasRoomFor(w):
			return
		case w.version == 0 && !w.subject.begin():
			l.forget(w)
		default:
			l.numbered = append(l.numbered, w)
			w.former, w.version = w.version, l.answered+uint64(len(l.numbered))
			w.changed()
			add(w)
			b.fresh++
		}
	}
}

// addOthers adds the wishes that only get news.
func (l *wishList) addOthers(b *batch) {
	quota := listedAlways
	rosters := []*list.List{&l.steady, &l.waiting, &l.resting}
	b.isListing = !time.Now().Before(l.listAt)
	if b.isListing {
		quota = math.MaxInt
		// If the request has no room for all, these two lists take turns. The leases of partitions cannot wait for that.
		if l.listings++; l.listings%2 == 0 {
			slices.Reverse(rosters[1:])
		}
	}
	before := b.count()
	isPartial, isFull := false, false
	for _, roster := range rosters {
		count := 0
		for place := roster.Front(); place != nil; place = place.Next() {
			w := place.Value.(*wish)
			if w.isPaused || w.isDue || w.version > l.answered {
				continue
			}
			if count++; count > quota && roster != &l.steady {
				isPartial = true
				break
			}
			if !b.hasRoomFor(w) {
				isFull = true
				// The next request begins with this wish.
				for roster.Front() != place {
					roster.MoveToBack(roster.Front())
				}
				break
			}
			b.add(w)
		}
	}
	if b.isListing {
		l.listAt = time.Now().Add(time.Duration(b.count()-before) * listingPause)
	}
	if isFull && b.isListing {
		// The requests until the next part have the members, the watches and the oldest waits.
		l.listAt = l.listAt.Add(retryPause)
		b.waitMax = 0
	} else if isFull || isPartial {
		b.waitMax = min(b.waitMax, max(time.Until(l.listAt), 0)+time.Millisecond)
	}
}

// answer records the versions that a response has answered.
func (l *wishList) answer(b *batch, answered uint64) {
	// The response has no news for a version that its request has omitted, even if an earlier one has had it.
	count := min(max(answered, b.answered)-b.answered, uint64(len(b.versions)))
	for _, w := range l.numbered[:count] {
		if w.roster == nil && l.wishes[w.id] == w {
			w.moveTo(&l.waiting)
		}
	}
	for _, w := range b.versions[count:] {
		w.subject.postpone()
	}
	l.numbered = slices.Delete(l.numbered, 0, int(count))
	l.answered += count
}

func (l *wishList) receive(news wishNews) {
	w := l.wishes[news.ID]
	if w == nil || w.subject == nil {
		return
	}
	if w.subject.receive(news) && w.mark != news.Mark {
		w.mark = news.Mark
		w.changed()
	}
	if news.Forget {
		l.forget(w)
	} else if news.Again {
		l.needVersion(w)
	}
}

// recordFailure prepares the next request after a failed one. It returns true if a version is refused that the
// session cannot skip.
func (l *wishList) recordFailure(b *batch, result response) (isStuck bool) {
	if !result.isSent {
		// No server has these versions. So a write that is given up now has certainly had no effect.
		unsent := b.versions[len(b.versions)-b.fresh:]
		l.numbered = l.numbered[:len(l.numbered)-b.fresh]
		for _, w := range unsent {
			w.version, w.isDue = w.former, true
			w.changed()
		}
		l.due = slices.Concat(unsent, l.due)
	}
	for _, w := range slices.Concat(b.versions, l.due) {
		if l.wishes[w.id] == w {
			w.subject.fail(result, w.version == 0)
		}
	}
	switch {
	case !result.isRefusal():
	case result.isDenial():
		// The refusal concerns the credential, and so each of the writes.
		for _, w := range b.versions {
			w.subject.withdraw(result)
		}
	case b.count() == 1 && len(b.versions) == 1:
		return !b.versions[0].subject.withdraw(result)
	case result.status == http.StatusRequestEntityTooLarge:
		l.bytesMax = max(b.bytes/2, 1<<10)
		l.aloneUntil = b.answered + uint64(len(b.versions))
	default:
		l.aloneUntil = b.answered + uint64(len(b.versions))
	}
	return false
}
