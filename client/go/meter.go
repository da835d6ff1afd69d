package folkmoot

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"
)

const (
	// sampledRangesMax is the servers' limit for one report.
	sampledRangesMax = 32
	// windowMin is the shortest time that gives a rate. Until then, the leader keeps the load from the
	// former owner or the former ranges.
	windowMin = loadsEvery / 2
)

// costWindow is the work for a partition since its last rate.
type costWindow struct {
	since time.Time
	cost  float64
}

func (w *costWindow) add(cost uint64) {
	if w.since.IsZero() {
		w.since = time.Now()
	}
	w.cost += float64(cost)
}

// rate returns the cost per second and begins the next window, unless this one is too short.
func (w *costWindow) rate(now time.Time) (uint64, bool) {
	w.since = cmp.Or(w.since, now)
	length := now.Sub(w.since)
	if length < windowMin {
		return 0, false
	}
	// Only an idle partition reports 0.
	rate := max(math.Round(w.cost/length.Seconds()), min(w.cost, 1))
	*w = costWindow{since: now}
	return uint64(min(rate, 1<<63)), true
}

// RecordKey records work for a key, so that a policy such as `auto-shard` can find where to split a hot
// range. Call it for each request, with a cost in a unit of your choice. A key that this member does not
// own is ignored.
//
// From the first call on, each owned partition without [Partition.ReportLoad] reports its cost per second
// as its load. The call does no I/O, and only hashes of keys leave the process.
func (o *Owner) RecordKey(key string, cost uint64) {
	hash := KeyHash([]byte(key))
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	if o.sampler == nil {
		o.sampler = &sampler{}
		o.reportNow.raise()
	}
	slot, _ := o.index.find(key)
	if partition := slot.serving(); partition != nil {
		partition.window.add(cost)
		o.sampler.record(hash, cost)
	}
}

// measureLocked returns the loads of the partitions, and the samples of the hottest ranges.
func (o *Owner) measureLocked(now time.Time) (loads, ranges []object) {
	known := map[*Partition]uint64{}
	for _, slot := range o.slots {
		if p := slot.serving(); p != nil && o.sampler != nil {
			if rate, ok := p.window.rate(now); ok {
				known[p] = rate
			}
		}
	}
	maps.Copy(known, o.loads)
	hotter := func(a, b *Partition) int { return cmp.Compare(known[b], known[a]) }
	for _, p := range slices.SortedFunc(maps.Keys(known), hotter) {
		loads = append(loads, object{"partition": p.ID, "token": p.Token(), "load": known[p]})
		if o.sampler != nil && p.Keys.IsRange && known[p] > 0 && len(ranges) < sampledRangesMax {
			samples := o.sampler.samples(p.Keys.First, p.Keys.Last)
			ranges = append(ranges, object{"partition": p.ID, "token": p.Token(), "samples": samples})
		}
	}
	if o.sampler != nil {
		o.sampler.age()
	}
	return loads, ranges
}
