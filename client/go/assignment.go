package folkmoot

import (
	"strconv"
	"time"
)

// assignment is a change of a member's replicas.
type assignment struct {
	// Layout is 0 if the group has no map.
	Layout Zxid
	// With Complete, Changed has all replicas.
	Complete bool
	Removed  []PartitionID
	Changed  []listedReplica
	// MinReplicas is 0 without a map, and in the lists of heartbeats, which have no followers.
	MinReplicas int `json:"min_replicas"`
	// lacksIdle is true at a server before 0.1.2, which does not list idle replicas.
	lacksIdle bool
}

// loseMemberLocked ends all work immediately, because other members can own the partitions.
func (o *Owner) loseMemberLocked() {
	if o.ctx.Err() != nil {
		return
	}
	for _, partition := range o.stopLocked(errLeft) {
		partition.end(errLeft)
	}
}

// refuseLocked handles a server's refusal to list the partitions.
func (o *Owner) refuseLocked(reason string) {
	switch {
	case o.ctx.Err() != nil:
	case o.isListed:
		o.session.client.warn("the leases of partitions are not extended", "member", o.member.id, "error", reason)
	default:
		o.stopLocked(ErrMapRefused.because("cannot follow the map of %s: %s", o.member.group.name, reason))
	}
}

// assignLocked applies a change, and extends the leases of the owned partitions (rule R35). A difference visits
// only the partitions that it names. The result is false if the change is ignored.
func (o *Owner) assignLocked(change assignment, until deadlines) bool {
	// A map is removed only after the end of its members, which drops nothing. A later response reports that end.
	if isMapRemoved := change.Layout == 0 && o.layout != 0; isMapRemoved || o.ctx.Err() != nil {
		return false
	}
	o.startLocked(change)
	listed, removed := o.differenceLocked(change)
	var added, fresh []*slot
	for _, replica := range listed {
		known := o.slots[replica.Partition]
		if known == nil {
			known = o.addSlotLocked(replica)
			fresh = append(fresh, known)
		}
		if known.duty == (duty{}) {
			added = append(added, known)
			delete(o.unlisted, known.id)
		}
		known.isReceived = known.isReceived || !replica.isQueued() || o.hasStarted != nil
		known.preparation = replica.preparation(o.member.incarnation)
		o.setFollowersLocked(known, replica.Followers)
		known.followSource()
		known.assign(replica.duty, o.until)
	}
	for _, slot := range removed {
		// Such a replica is forgotten without a call. A later Drop could free the data of its parts.
		if mayExist := slot.duty == idle && change.lacksIdle; !mayExist {
			slot.retire(fresh)
		}
		slot.assign(duty{}, o.until)
		o.unlisted[slot.id] = slot
	}
	if len(fresh) > 0 {
		for _, slot := range o.unlisted {
			slot.precede(fresh)
		}
	}
	o.indexLocked(added, removed)
	o.setMinReplicasLocked(change.MinReplicas)
	o.lease.extend(o.session.client.now(), until)
	o.until, o.layout, o.isListed = until, change.Layout, true
	o.begun.raise()
	// Each report causes a response, so a repetition after each difference would never pause.
	if change.Complete || time.Since(o.reportsRepeated) >= reportsEvery {
		o.repeatReportsLocked()
	}
	return true
}

// differenceLocked returns the listed replicas that the handler tracks, and the slots that lose their duties.
func (o *Owner) differenceLocked(change assignment) (listed []listedReplica, removed []*slot) {
	missing := map[PartitionID]bool{}
	for _, id := range change.Removed {
		missing[id] = true
	}
	if change.Complete {
		for id := range o.slots {
			missing[id] = true
		}
	}
	for _, replica := range change.Changed {
		if replica.State == idle.State {
			replica.duty = idle
		}
		// Without started, the handler does not expect the end of a replica that it has never received.
		isTracked := replica.duty != idle || o.hasStarted != nil
		if missing[replica.Partition] = !isTracked; isTracked {
			listed = append(listed, replica)
		}
	}
	for id, isMissing := range missing {
		if slot := o.slots[id]; isMissing && slot != nil && slot.duty != (duty{}) {
			removed = append(removed, slot)
		}
	}
	return listed, removed
}

func (o *Owner) addSlotLocked(listed listedReplica) *slot {
	added := &slot{id: listed.Partition, keys: listed.keys(), wake: newSignal(), succession: succession{gone: make(chan struct{})}}
	o.slots[added.id] = added
	hasStarted := o.hasStarted
	o.spawnLocked(func() {
		if hasStarted != nil {
			<-hasStarted
		}
		o.work(added)
	})
	return added
}

// indexLocked keeps the slots that have duties in the index.
func (o *Owner) indexLocked(added, removed []*slot) {
	if len(added)+len(removed) <= splicesMax {
		for _, slot := range removed {
			o.index.remove(slot.keys)
		}
		for _, slot := range added {
			o.index.insert(slot.keys, slot)
		}
		return
	}
	o.index = keyIndex[*slot]{}
	for _, slot := range o.slots {
		if slot.duty != (duty{}) {
			o.index.add(slot.keys, slot)
		}
	}
	o.index.sort()
}

// assign sets the duty. A partition that must be released keeps the deadlines of the previous response.
func (s *slot) assign(next duty, previous deadlines) {
	if next == s.duty {
		return
	}
	if s.stopPrepare != nil {
		s.stopPrepare()
	}
	if held := s.held; held != nil {
		switch isSame := next.Token == held.Token(); {
		case isSame && next.State == "own":
		case isSame && next.State == "release":
			if s.duty.State == "own" {
				held.extend(previous)
			}
			held.work.end(ErrRevoked.because("partition %d moves to another member", s.id))
		default:
			held.end(ErrGrantLost.because("this member no longer owns partition %d", s.id))
		}
	}
	s.retries = retries{}
	s.isFollowing, s.hasSentLag, s.lags = false, false, s.lags && next.State == "follow"
	if next.State == "follow" {
		// After Unready, the same move can ask for another preparation.
		s.completed = duty{}
	}
	s.duty = next
	s.wake.raise()
}

type listedReplica struct {
	duty
	listedPreparation
	Partition   PartitionID
	First, Last hexNumber
	Name        *string
	Followers   []Follower
}

func (l listedReplica) keys() Keys {
	if l.Name != nil {
		return Keys{Name: *l.Name}
	}
	return Keys{IsRange: true, First: uint64(l.First), Last: uint64(l.Last)}
}

type hexNumber uint64

func (h *hexNumber) UnmarshalText(text []byte) error {
	number, err := strconv.ParseUint(string(text), 16, 64)
	*h = hexNumber(number)
	return err
}

// duty is the member's task for one partition. It is zero if the member has none.
type duty struct {
	State string
	// Move is 0 while a replica that is not ready only waits, as for its turn to copy.
	Token, Move Zxid
}

func (d duty) isQueued() bool { return d.State == "prepare" && d.Move == 0 }
