package folkmoot

import "slices"

// succession orders a replica after the member's former ones with the same keys (rule R39).
type succession struct {
	// earlier are the former replicas whose functions had not returned when this one was listed.
	earlier []*slot
	// frees is set until a Drop has returned, or a Split whose parts do not have all hashes.
	frees bool
	// gone is closed when the last function has returned.
	gone chan struct{}
}

// retire ends a replica that has left the list. The newly listed ranges with its hashes inherit its
// declines. Only the hashes count, because a list can follow any number of splits, merges and moves.
func (s *slot) retire(fresh []*slot) {
	parts, isExpected := map[PartitionID]Keys{}, s.isReceived || s.isEnded
	// The number of all hashes wraps to 0, and the difference is still right.
	left := s.keys.Last - s.keys.First + 1
	for _, heir := range fresh {
		if overlap(s.keys, heir.keys) {
			parts[heir.id] = heir.keys
			left -= min(s.keys.Last, heir.keys.Last) - max(s.keys.First, heir.keys.First) + 1
			// The handler learns of the heir with this end, and so expects its end too.
			heir.isReceived = heir.isReceived || isExpected
			heir.hasFailed = heir.hasFailed || s.hasFailed
			heir.isGivenBack = heir.isGivenBack || s.isGivenBack
			heir.lags = heir.lags || s.lags || s.hasSentLag
		}
	}
	s.life = life{isEnded: isExpected, parts: parts}
	s.frees = s.frees || len(parts) == 0 || left > 0
}

// precede lets the newly listed partitions with its keys wait for a replica that has left the list.
func (s *slot) precede(fresh []*slot) {
	for _, later := range fresh {
		if s.id < later.id && (s.keys == later.keys || overlap(s.keys, later.keys)) {
			later.earlier = append(later.earlier, s)
		}
	}
}

func overlap(one, other Keys) bool {
	return one.IsRange && other.First <= one.Last && one.First <= other.Last
}

// predecessorsLocked returns the former replicas with a slot's keys whose functions have not returned.
func (o *Owner) predecessorsLocked(of *slot) []*slot {
	of.earlier = slices.DeleteFunc(of.earlier, func(it *slot) bool { return o.slots[it.id] != it })
	return slices.Clone(of.earlier)
}

// obstacleLocked returns the end of a predecessor for which a slot's next step must wait, or nil. Only
// Serve runs beside predecessors, unless they free data.
func (o *Owner) obstacleLocked(of *slot) <-chan struct{} {
	for _, former := range o.predecessorsLocked(of) {
		if former.frees || of.isEnded || of.duty.State != "own" {
			return former.gone
		}
	}
	return nil
}

// awaitPredecessors keeps the lease of a partition whose work has ended, so that Leave and Close also
// wait for the work on its former ranges.
func (o *Owner) awaitPredecessors(of *slot, partition *Partition) {
	o.session.mu.Lock()
	earlier := o.predecessorsLocked(of)
	o.session.mu.Unlock()
	for _, former := range earlier {
		select {
		case <-former.gone:
		case <-partition.Lease().Done():
			returned := o.watchOverrun(of, partition)
			go func() { <-former.gone; returned() }()
		}
	}
}

// watchOverrun watches work that relies on a partition. If a split or a merge leaves all keys with the member,
// the work has the leases of the new ranges.
func (o *Owner) watchOverrun(of *slot, partition *Partition) (returned func()) {
	return o.overruns.watch(partition.work, partition.lease, func() bool {
		o.session.mu.Lock()
		defer o.session.mu.Unlock()
		isCovered := len(of.parts) > 0 && !of.frees
		return isCovered || o.session.isClosedByProgram.Load()
	})
}

// end reports the end of a replica.
func (o *Owner) end(id PartitionID, keys Keys, ended life) {
	for whole, all := range ended.parts {
		if all.First <= keys.First && keys.Last <= all.Last {
			if o.handler.Merge != nil {
				o.handler.Merge(id, keys, whole, all)
			}
			return
		}
	}
	if len(ended.parts) > 0 && o.handler.Split != nil {
		o.handler.Split(id, keys, ended.parts)
	} else if len(ended.parts) == 0 && o.handler.Drop != nil {
		o.handler.Drop(id, keys)
	}
}
