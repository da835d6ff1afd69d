package folkmoot

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

const (
	// partitionsPerRequest is the servers' limit for reports and loads.
	partitionsPerRequest = 4096
	declinesPerRequest   = 256
	loadsEvery           = 5 * time.Second
)

// Handler has the functions of a program that owns partitions. Those of one partition run one after the
// other, and each partition has its own goroutine. Each can be nil.
//
// After a split or a merge, Serve runs at once for a new range. Its other functions, and its release, wait
// for those of the former ranges.
type Handler struct {
	// Prepare brings a replica up to date, if the map requires readiness. After an error, it is called
	// again. The context ends if the replica is no longer needed, or must be prepared again, as from a new
	// owner. [PreparationFrom] returns the state of the data, and the owner to copy from.
	Prepare func(ctx context.Context, partition PartitionID, keys Keys) error
	// Serve runs when the member has become the owner. When the partition's context ends, it must finish
	// or hand over its work, within the partition's Lease, and return. The partition is released once the
	// context has ended and Serve has returned. If Serve outlasts the lease, the client logs an error: see
	// [Config.ExitOnOverrun].
	//
	// After [ErrJeopardy], the session can recover. Serve then runs again, with the same token.
	Serve func(partition *Partition)
	// Follow runs when the member has a ready replica that it does not own, also after Serve. It must
	// begin to keep the replica up to date, and return. If the replica falls behind, Prepare runs again
	// when its turn to copy has come. Keep the data meanwhile.
	Follow func(partition PartitionID, keys Keys)
	// Drop runs when the member no longer has a replica, and can free its data. The end of the member
	// drops nothing, because its next incarnation can use the data.
	Drop func(partition PartitionID, keys Keys)
	// Split runs in place of Drop when a partition was split, and the replica now counts for these
	// parts. Their Serve can run before this. After several changes at once, a part can reach beyond the
	// partition, and hashes can be in no part: free only the data of those.
	Split func(partition PartitionID, keys Keys, parts map[PartitionID]Keys)
	// Merge runs in place of Drop for each partition that was merged. The replica now counts for the whole,
	// so keep its data. Serve of the whole can run before this.
	Merge func(partition PartitionID, keys Keys, whole PartitionID, wholeKeys Keys)
	// TryServe replaces Serve for work that can fail. An error ends the partition's context, and TryServe
	// runs again after a growing pause. From the third failure in a row, the member asks the cluster to
	// move the partition, and keeps its data. An error after the end of the context does not count.
	TryServe func(partition *Partition) error
}

// Partition is a partition that this member owns.
//
// It is a [context.Context] that ends before the lease does, with the cause [ErrRevoked], [ErrJeopardy],
// [ErrGrantLost], [ErrMemberLeft] or [ErrSessionEnded].
type Partition struct {
	*tenure
	ID   PartitionID
	Keys Keys

	owner *Owner
	// The session's mutex protects this.
	window costWindow
}

// Owner tracks the partitions of a member.
type Owner struct {
	member  *Member
	session *Session
	handler Handler
	// overruns watches the handler's functions.
	overruns *overruns
	// ctx ends when the member can no longer own partitions.
	ctx        context.Context
	cancel     context.CancelFunc
	tasks      sync.WaitGroup
	done       chan struct{}
	begun      signal
	reportNow  signal
	declineNow signal

	// The session's mutex protects these, and the slots.
	failure  *Error
	isListed bool
	layout   Zxid
	// until is from the last response that has listed the partitions. The owned ones follow it through lease.
	until deadlines
	lease sharedLease
	slots map[PartitionID]*slot
	// unlisted has the slots without a duty, whose handlers still run.
	unlisted map[PartitionID]*slot
	// unreported has the slots whose completed duties are to be reported.
	unreported map[*slot]struct{}
	// reportsRepeated is the time at which all completed duties were last added to that.
	reportsRepeated time.Time
	// mayDecline is false until the first decline, and saves the search for them.
	mayDecline bool
	index      keyIndex[*slot]
	loads      map[*Partition]uint64
	ownLoad    *uint64
	// sampler is nil until the first RecordKey.
	sampler *sampler
	// unservedSent is the time of the last declines `unserved`.
	unservedSent time.Time
	// minReplicas is 0 unless the lists have followers.
	minReplicas int
	// admissible announces each change that can admit a copy.
	admissible  broadcast
	withdrawals withdrawals
	startup
}

// slot is a partition for which the member has a duty, or whose handler still runs.
type slot struct {
	id   PartitionID
	keys Keys
	wake signal
	// completed is the last duty that is ready to be reported.
	duty, completed duty
	held            *Partition
	// stopPrepare also ends the pause after a failure of TryServe.
	stopPrepare context.CancelFunc
	preparation Preparation
	// sourceInUse is the token of the source that Prepare has read, or 0 for none. It is nil before a read.
	sourceInUse *Zxid
	retries     retries
	// followers belong to the token of the duty.
	followers        []Follower
	followersChanged broadcast
	life
	succession
}

// Own runs the handler for the member's partitions, until it leaves or its session ends. It returns once
// the server has sent the first list, which is empty if the group has no map yet. The context limits only
// that wait. A member has one owner.
func (m *Member) Own(ctx context.Context, handler Handler) (*Owner, error) {
	return m.own(ctx, handler, nil)
}

func (m *Member) own(ctx context.Context, handler Handler, started func(context.Context, map[PartitionID]Keys)) (*Owner, error) {
	s := m.group.session
	o := &Owner{
		member: m, session: s, handler: handler, startup: startup{started: started},
		overruns: s.client.newOverruns("the partition handler of the member %s in the group %s", m.id, m.group.name),
		done:     make(chan struct{}), begun: newSignal(), reportNow: newSignal(), declineNow: newSignal(),
		slots: map[PartitionID]*slot{}, unlisted: map[PartitionID]*slot{}, loads: map[*Partition]uint64{},
	}
	if err := o.start(); err != nil {
		return nil, err
	}
	s.mechanism.own(o)
	ctx, cancel := s.within(ctx, s.client.config.RequestTimeout)
	defer cancel()
	select {
	case <-o.begun:
	case <-o.ctx.Done():
	case <-ctx.Done():
	}
	var err *Error
	if ctx.Err() != nil {
		err = s.interrupted(ctx, nil)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if o.isListed {
		return o, nil
	}
	// No handler has run, so another call can try again.
	m.owner = nil
	o.stopLocked(cmp.Or(s.failure, err))
	return nil, o.failure
}

func (o *Owner) start() *Error {
	s, m := o.session, o.member
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.failure != nil:
		return s.failure
	case s.isClosing:
		return errClosed
	case o.handler.Serve != nil && o.handler.TryServe != nil:
		return ErrBadArguments.because("the handler has both Serve and TryServe: remove one")
	case m.hasLeft:
		return errLeft
	case m.owner != nil:
		return ErrBadArguments.because("the member %s has an owner already: call Own once", m.id)
	}
	m.owner, s.owners[o] = o, struct{}{}
	o.ctx, o.cancel = context.WithCancel(s.ctx)
	o.spawnLocked(o.report)
	o.spawnLocked(o.keepDeclining)
	s.spawnLocked(func() {
		<-o.ctx.Done()
		s.mu.Lock()
		o.stopLocked(s.failure)
		s.mu.Unlock()
		// Only Serve has a lease of its own. The other functions rely on the session.
		returned := o.overruns.watch(o.ctx, s.ctx, s.isClosedByProgram.Load)
		o.tasks.Wait()
		returned()
		close(o.done)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.owners, o)
	})
	return nil
}

func (o *Owner) spawnLocked(task func()) {
	o.tasks.Add(1)
	if !o.session.spawnLocked(func() { defer o.tasks.Done(); task() }) {
		o.tasks.Done()
	}
}

// stopLocked ends the work for ever, and returns the partitions whose leases continue until their
// handlers return. No heartbeat extends those.
func (o *Owner) stopLocked(reason *Error) (held []*Partition) {
	o.failure = cmp.Or(o.failure, reason)
	for _, slot := range o.slots {
		if slot.held != nil {
			slot.held.work.end(o.failure)
			held = append(held, slot.held)
		}
	}
	o.cancel()
	return held
}

// work performs the duties of one partition.
func (o *Owner) work(slot *slot) {
	s := o.session
	for {
		s.mu.Lock()
		slot.frees = slot.frees && slot.isEnded
		obstacle := o.obstacleLocked(slot)
		switch current := slot.duty; {
		case o.ctx.Err() == nil && obstacle != nil:
		case o.ctx.Err() == nil && slot.isEnded:
			ended := slot.life
			slot.isEnded, slot.completed = false, duty{}
			s.mu.Unlock()
			o.end(slot.id, slot.keys, ended)
			continue
		case o.ctx.Err() != nil || current == duty{}:
			delete(o.slots, slot.id)
			delete(o.unlisted, slot.id)
			close(slot.gone)
			o.declineNow.raise()
			s.mu.Unlock()
			return
		case slot.hasFailed:
			o.reportNow.raise()
		case current.State == "follow" && !slot.isFollowing:
			slot.isFollowing = true
			s.mu.Unlock()
			if o.handler.Follow != nil {
				o.handler.Follow(slot.id, slot.keys)
			}
			continue
		case current.State == "own" && s.client.now().until(o.until.jeopardy) <= 0:
			obstacle = s.renewed
		case current.State == "own":
			guard := Guard{fmt.Sprintf("%s/owners/%d", o.member.group.nodePath(), slot.id), current.Token}
			slot.held = &Partition{tenure: s.holdLocked(guard, o.until), ID: slot.id, Keys: slot.keys, owner: o}
			slot.held.follow(o.lease)
			o.admissible.announce()
			s.mu.Unlock()
			o.serve(slot)
			continue
		case current.State == "prepare" && current.Move != 0 && slot.completed != current:
			ctx, cancel := context.WithCancel(o.ctx)
			slot.stopPrepare = cancel
			s.mu.Unlock()
			o.prepare(ctx, slot, current)
			cancel()
			continue
		case current.State == "release":
			o.completeLocked(slot, current)
		}
		s.mu.Unlock()
		select {
		case <-slot.wake:
		case <-obstacle:
		case <-o.ctx.Done():
		}
	}
}

func (o *Owner) serve(slot *slot) {
	s, partition := o.session, slot.held
	returned := o.watchOverrun(slot, partition)
	var err error
	if o.handler.TryServe != nil {
		err = o.handler.TryServe(partition)
	} else if o.handler.Serve != nil {
		o.handler.Serve(partition)
	}
	returned()
	if err == nil {
		<-partition.Done()
	}
	if partition.Err() != nil {
		o.awaitPredecessors(slot, partition)
	}
	ctx, cancel := context.WithCancel(o.ctx)
	defer cancel()
	var pause time.Duration
	s.mu.Lock()
	if partition.Err() == nil {
		pause, slot.stopPrepare = o.retryLocked(slot), cancel
	} else {
		slot.retries = retries{}
	}
	partition.end(errReleased)
	delete(s.tenures, partition.tenure)
	delete(o.loads, partition)
	slot.held = nil
	s.mu.Unlock()
	if pause > 0 {
		s.client.warn("cannot serve a partition", "partition", slot.id, "error", err)
		s.sleep(ctx, pause)
	}
}

func (o *Owner) prepare(ctx context.Context, slot *slot, current duty) {
	pause := retry.Backoff{Last: 50 * time.Millisecond}
	for o.handler.Prepare != nil {
		attempt := o.withPreparation(ctx, slot)
		if ctx.Err() != nil {
			return
		}
		err := o.handler.Prepare(attempt, slot.id, slot.keys)
		if err == nil {
			break
		}
		if ctx.Err() == nil {
			o.session.client.warn("cannot prepare a partition", "partition", slot.id, "error", err)
		}
		if !o.session.sleep(ctx, pause.Next(10*time.Second)) {
			return
		}
	}
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	if ctx.Err() == nil {
		slot.lags = false
		o.completeLocked(slot, current)
	}
}

// Owned returns the partitions whose contexts have not ended, ordered by id.
func (o *Owner) Owned() []*Partition {
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	var owned []*Partition
	for _, slot := range o.slots {
		if partition := slot.serving(); partition != nil {
			owned = append(owned, partition)
		}
	}
	slices.SortFunc(owned, func(a, b *Partition) int { return cmp.Compare(a.ID, b.ID) })
	return owned
}

// Partition returns a partition, or nil if the member does not own it or its context has ended. This does
// not ask the cluster. The process can be paused after the check, so guard your writes.
func (o *Owner) Partition(id PartitionID) *Partition {
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	return o.slots[id].serving()
}

// PartitionOf is like Partition, for the partition that contains a key.
func (o *Owner) PartitionOf(key string) *Partition {
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	slot, _ := o.index.find(key)
	return slot.serving()
}

func (s *slot) serving() *Partition {
	if s == nil || s.held == nil || s.held.Err() != nil {
		return nil
	}
	return s.held
}

// Layout returns the zxid of the map's layout, or 0 without a map. Reject requests that name a partition
// and carry another layout: their key may belong to another partition. [Owner.PartitionOf] needs no layout.
func (o *Owner) Layout() Zxid {
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	return o.layout
}

// Done returns a channel that is closed when the member can no longer own partitions, and all its
// handlers have returned.
func (o *Owner) Done() <-chan struct{} { return o.done }

// Err returns nil while the member can own partitions, and then [ErrMemberLeft] or [ErrSessionEnded].
func (o *Owner) Err() error {
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	return cmp.Or(o.failure, o.session.failure).plain()
}

// ReportLoad sets the partition's load, in a unit of your choice, for policies such as `load-aware`. The
// session sends the latest values every 5 s.
func (p *Partition) ReportLoad(load uint64) {
	o := p.owner
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	if p.Err() != nil {
		return
	}
	if len(o.loads) == 0 {
		o.reportNow.raise()
	}
	o.loads[p] = load
}

// ReportMemberLoad sets the load of this member as a whole, such as its use of the processor, for
// policies that need `members.load`.
func (o *Owner) ReportMemberLoad(load uint64) {
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	if o.ownLoad == nil {
		o.reportNow.raise()
	}
	o.ownLoad = &load
}
