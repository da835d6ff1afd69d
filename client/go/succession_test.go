package folkmoot

import (
	"fmt"
	"math"
	"testing"
)

func rangeSlot(id PartitionID, first, last uint64) *slot {
	return &slot{id: id, keys: Keys{IsRange: true, First: first, Last: last}, duty: following}
}

func TestOnlyHashesThatLeaveAMemberAreFreed(t *testing.T) {
	var called string
	o := &Owner{handler: Handler{
		Drop:  func(PartitionID, Keys) { called = "drop" },
		Split: func(_ PartitionID, _ Keys, parts map[PartitionID]Keys) { called = fmt.Sprint("split ", len(parts)) },
		Merge: func(_ PartitionID, _ Keys, whole PartitionID, _ Keys) { called = fmt.Sprint("merge ", whole) },
	}}
	for _, it := range []struct {
		last   uint64
		fresh  []*slot
		called string
		frees  bool
	}{
		{9, []*slot{rangeSlot(5, 0, 19)}, "merge 5", false},
		{9, []*slot{rangeSlot(5, 0, 4), rangeSlot(6, 5, 19)}, "split 2", false},
		{9, []*slot{rangeSlot(5, 9, 19)}, "split 1", true},
		{9, []*slot{rangeSlot(5, 10, 19)}, "drop", true},
		{math.MaxUint64, []*slot{rangeSlot(5, 0, math.MaxUint64)}, "merge 5", false},
		{math.MaxUint64, []*slot{rangeSlot(5, 0, 9)}, "split 1", true},
		{math.MaxUint64, nil, "drop", true},
	} {
		former, later := rangeSlot(1, 0, it.last), rangeSlot(9, 0, 0)
		former.gone, o.slots = make(chan struct{}), map[PartitionID]*slot{1: former}
		former.retire(it.fresh)
		o.end(former.id, former.keys, former.life)
		Equal(t, called, it.called)

		former.precede([]*slot{later})
		for state, waits := range map[string]bool{"own": it.frees, "prepare": true, "release": true} {
			later.duty.State = state
			Equal(t, o.obstacleLocked(later) != nil, waits)
		}
		clear(o.slots)
		Equal(t, o.obstacleLocked(later) == nil, true)
	}
}

func TestAMergedRangeInheritsTheDeclinesOfEachPart(t *testing.T) {
	o := newMock(t, 1).idleOwner(following, following, following, following)
	o.Unready(0)
	// The cluster has merged the range already, and ignores this.
	o.recordDeclines(o.dueDeclines(), true)
	o.Fail(1)
	o.GiveBack(2)
	whole := rangeSlot(9, 0, 3)
	for id := range PartitionID(4) {
		o.slots[id].retire([]*slot{whole})
	}
	Equal(t, whole.declines, declines{hasFailed: true, lags: true, isGivenBack: true})
}
