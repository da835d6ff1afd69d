package folkmoot

import (
	"slices"
	"time"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

const (
	// giveBackEvery is long, because a partition can wait long for another member.
	giveBackEvery = 10 * time.Second
	// refusedPause comes before failed partitions are served again, if the cluster takes no declines.
	refusedPause = time.Second
	// From unservedAfter failures of TryServe on, a partition is declined once in unservedEvery.
	unservedAfter = 3
	unservedEvery = time.Second
)

// retries is the record of the consecutive failures of TryServe.
type retries struct {
	count      int
	pause      retry.Backoff
	isUnserved bool
}

// retryLocked records a failure of TryServe, and returns the pause before the next attempt.
func (o *Owner) retryLocked(failed *slot) time.Duration {
	r := &failed.retries
	o.mayDecline = true
	// The work on a former range can be in the way, which is not this one's fault.
	if len(o.predecessorsLocked(failed)) == 0 {
		r.count++
	}
	r.isUnserved, r.pause.Last = r.count >= unservedAfter, max(r.pause.Last, 50*time.Millisecond)
	if r.isUnserved && time.Since(o.unservedSent) >= unservedEvery {
		o.declineNow.raise()
	}
	return r.pause.Next(10 * time.Second)
}

// life is what the handler must learn about a replica, and what it has declined.
type life struct {
	isFollowing bool
	// isReceived is set once the handler can know of the replica. Only then does it expect its end.
	isReceived bool
	// isEnded is set until Drop, Split or Merge runs. parts are the ranges that have replaced this one.
	isEnded bool
	parts   map[PartitionID]Keys
	// hasSentLag is set until the list reflects an `unready`. The cluster ignores one for a former range.
	hasSentLag bool
	declines
	givenBack time.Time
	// mayBeRemoved is whether the cluster may have executed the failure. Another member can then own the
	// partition, so a later refusal must not withdraw it.
	mayBeRemoved bool
}

type declines struct{ hasFailed, lags, isGivenBack bool }

// Fail reports that this member's replica is useless, as after an error of its disk. The partition's
// context ends. Once Serve has returned, the cluster removes the replica, even if it is the last one, and
// avoids this member for a while.
//
// Fail, GiveBack and Unready return at once. They do nothing if the member has no such replica, or while a
// server has an earlier release. A failed partition is then served again. For a range that was split or
// merged, they apply to the new ranges until Split or Merge has returned.
func (o *Owner) Fail(id PartitionID) { o.decline(id, (*slot).fail) }

// Fail is [Owner.Fail] for this partition, and gives up its data. Do not call it for an error that can pass,
// and never for the error of a context: each move and each jeopardy ends the partition's context.
//
// It does nothing once that context has ended and Serve has returned, or the replica was dropped. So a late
// call cannot destroy a later replica.
func (p *Partition) Fail() {
	o := p.owner
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	if s := o.slots[p.ID]; s != nil && s.held == p && (!s.isEnded || len(s.parts) > 0) {
		o.declineLocked(s, (*slot).fail)
	}
}

func (s *slot) fail() {
	s.hasFailed = true
	if s.stopPrepare != nil {
		s.stopPrepare()
	}
	if s.held != nil {
		s.held.work.end(ErrGrantLost.because("this member has failed at partition %d", s.id))
	}
}

// GiveBack asks for this member's replica to move to another member, as in a drain. The member keeps it
// until one can take it, and then does not get it back for ten minutes.
func (o *Owner) GiveBack(id PartitionID) {
	o.decline(id, func(s *slot) { s.isGivenBack = true })
}

// Unready withdraws the readiness of a follower that lags, so that it is not promoted. Prepare runs again
// when the limits of moves allow it, and has the map's prepare timeout to catch up. This does nothing while
// Prepare runs.
func (o *Owner) Unready(id PartitionID) {
	o.decline(id, func(s *slot) {
		s.lags = s.duty.Token == 0
	})
}

func (o *Owner) decline(id PartitionID, mark func(*slot)) {
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	if slot := o.slots[id]; slot != nil {
		o.declineLocked(slot, mark)
	}
}

func (o *Owner) declineLocked(named *slot, mark func(*slot)) {
	o.mayDecline = true
	if named.duty != (duty{}) {
		mark(named)
	} else if len(named.parts) > 0 {
		// A part can have been split again.
		for _, part := range o.slots {
			if part.duty != (duty{}) && overlap(named.keys, part.keys) {
				mark(part)
			}
		}
	}
	o.reportNow.raise()
}

type decline struct {
	Partition PartitionID `json:"partition"`
	Kind      string      `json:"kind"`
	Token     Zxid        `json:"token,omitempty"`
}

// dueDeclines returns the declines that the last list does not reflect.
func (o *Owner) dueDeclines() (due []decline) {
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	if !o.mayDecline {
		return nil
	}
	isUnservedDue := time.Since(o.unservedSent) >= unservedEvery
	for id, slot := range o.slots {
		if slot.retries.isUnserved && isUnservedDue {
			// An attempt that runs counts as a success until it fails.
			slot.retries.isUnserved, o.unservedSent = slot.held == nil, time.Now()
			due = append(due, decline{id, "unserved", 0})
		}
		// The token states that the work has ended, also that on former ranges.
		if slot.hasFailed && slot.held == nil && len(o.predecessorsLocked(slot)) == 0 {
			due = append(due, decline{id, "failed", slot.duty.Token})
		}
		if slot.lags && slot.duty.State == "follow" {
			due = append(due, decline{id, "unready", 0})
		}
		if slot.isGivenBack && time.Since(slot.givenBack) >= giveBackEvery {
			slot.givenBack = time.Now()
			due = append(due, decline{id, "give-back", 0})
		}
	}
	return due
}

// keepDeclining runs beside report, so that a decline that is refused holds back no report.
func (o *Owner) keepDeclining() {
	for {
		var again <-chan time.Time
		if o.handler.TryServe != nil {
			again = time.After(unservedEvery)
		}
		select {
		case <-again:
			o.sendDeclines()
		case <-o.declineNow:
			o.sendDeclines()
		case <-o.ctx.Done():
			return
		}
	}
}

func (o *Owner) sendDeclines() {
	s, route := o.session, o.member.group.memberRoute(o.member.id)
	var refused []decline
	for some := range slices.Chunk(o.dueDeclines(), declinesPerRequest) {
		r := newRequest("POST", route+"/decline", object{"declines": some})
		r.isOptional = true
		err := s.insist(o.ctx, r).err
		if err != nil && o.ctx.Err() == nil {
			s.client.warn("cannot decline partitions", "member", o.member.id, "error", err)
		}
		if err == nil || err.OutcomeUnknown {
			o.recordDeclines(some, err == nil)
		} else {
			refused = append(refused, some...)
		}
	}
	if len(refused) > 0 && s.sleep(o.ctx, refusedPause) {
		o.withdrawDeclines(refused)
	}
}

// recordDeclines records that the cluster has executed these declines, or may have.
func (o *Owner) recordDeclines(sent []decline, isCertain bool) {
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	for _, it := range sent {
		switch slot := o.slots[it.Partition]; {
		case slot == nil:
		case it.Kind == "failed":
			slot.mayBeRemoved = slot.hasFailed
		case it.Kind == "unready" && isCertain:
			// A map without readiness never reflects it.
			slot.lags, slot.hasSentLag = false, slot.lags
		}
	}
}

func (o *Owner) withdrawDeclines(refused []decline) {
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	for _, it := range refused {
		switch slot := o.slots[it.Partition]; {
		case slot == nil:
		case it.Kind == "failed" && !slot.mayBeRemoved:
			slot.hasFailed = false
			slot.wake.raise()
		case it.Kind == "unready":
			slot.lags = false
		case it.Kind == "give-back":
			slot.isGivenBack = false
		}
	}
}
