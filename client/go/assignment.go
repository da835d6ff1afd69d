package folkmoot

import "strconv"

// applyLocked applies the response to a heartbeat (rule R35).
func (o *Owner) applyLocked(list holding, until deadlines) {
	switch {
	case o.ctx.Err() != nil:
		return
	case list.State == "gone" || list.State == "listed" && list.Incarnation != o.member.incarnation:
		for _, partition := range o.stopLocked(errLeft) {
			partition.end(errLeft)
		}
		return
	case list.State == "refused" && !o.isListed:
		o.stopLocked(ErrMapRefused.because("cannot follow the map of %s: %s", o.member.group.name, list.Reason))
		return
	case list.State == "refused":
		o.session.client.warn("the leases of partitions are not extended", "member", o.member.id, "error", list.Reason)
		return
	case list.State != "listed":
		return
	case list.Layout == 0 && o.layout != 0:
		// A map is removed only after the end of its members, which drops nothing. The next heartbeat reports that end.
		return
	}
	duties := make(map[PartitionID]duty, len(list.Partitions))
	o.index = keyIndex[*slot]{}
	var fresh []*slot
	for _, listed := range o.replicasLocked(list) {
		duties[listed.Partition] = listed.duty
		known := o.slots[listed.Partition]
		if known == nil {
			known = &slot{id: listed.Partition, keys: listed.keys(), wake: newSignal(), succession: succession{gone: make(chan struct{})}}
			o.slots[known.id], fresh = known, append(fresh, known)
			hasStarted := o.hasStarted
			o.spawnLocked(func() {
				if hasStarted != nil {
					<-hasStarted
				}
				o.work(known)
			})
		}
		known.preparation = listed.preparation()
		known.followSource()
		o.index.add(known.keys, known)
	}
	o.index.sort()
	for id, slot := range o.slots {
		if duties[id] == (duty{}) {
			// Such a replica is forgotten without a call. A later Drop could free the data of its parts.
			mayExist := slot.duty == idle && list.Idle == nil
			if slot.duty != (duty{}) && !mayExist {
				slot.retire(fresh)
			}
			slot.precede(fresh)
		}
	}
	for id, slot := range o.slots {
		slot.assign(duties[id], until)
	}
	o.layout, o.isListed = list.Layout, true
	o.begun.raise()
	o.reportNow.raise()
}

func (s *slot) assign(next duty, until deadlines) {
	if next != s.duty && s.stopPrepare != nil {
		s.stopPrepare()
	}
	if held := s.held; held != nil {
		switch isSame := next.Token == held.Token(); {
		case isSame && next.State == "own":
			held.extend(until)
		case isSame && next.State == "release":
			held.work.end(ErrRevoked.because("partition %d moves to another member", s.id))
		default:
			held.end(ErrGrantLost.because("this member no longer owns partition %d", s.id))
		}
	}
	if next != s.duty {
		s.retries = retries{}
		s.isFollowing, s.hasSentLag, s.lags = false, false, s.lags && next.State == "follow"
		if next.State == "follow" {
			// After Unready, the same move can ask for another preparation.
			s.completed = duty{}
		}
	}
	if next != s.duty || next.State == "own" && s.held == nil {
		s.wake.raise()
	}
	s.duty, s.until = next, until
}

type listedReplica struct {
	duty
	listedPreparation
	Partition   PartitionID
	First, Last hexNumber
	Name        *string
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
	// Move is 0 while a replica that is not ready only waits.
	Token, Move Zxid
}
