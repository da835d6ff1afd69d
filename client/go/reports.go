package folkmoot

import (
	"slices"
	"time"
)

// reportsEvery is the least time between the repetitions of reports after differences.
const reportsEvery = time.Second

// completeLocked has a duty reported.
func (o *Owner) completeLocked(done *slot, completed duty) {
	done.completed = completed
	if o.unreported == nil {
		o.unreported = map[*slot]struct{}{}
	}
	o.unreported[done] = struct{}{}
	o.reportNow.raise()
}

// repeatReportsLocked has the completed duties reported again that the cluster still lists.
func (o *Owner) repeatReportsLocked() {
	o.reportsRepeated = time.Now()
	for _, slot := range o.slots {
		if slot.duty == slot.completed {
			o.completeLocked(slot, slot.duty)
		}
	}
	o.reportNow.raise()
}

// report sends the completed duties, and the loads.
func (o *Owner) report() {
	s, route := o.session, o.member.group.memberRoute(o.member.id)
	var loadsSent time.Time
	for {
		select {
		case <-o.reportNow:
		case <-time.After(loadsEvery):
		case <-o.ctx.Done():
			return
		}
		o.declineNow.raise()
		var ready, released, loads, ranges []object
		var own object
		s.mu.Lock()
		for slot := range o.unreported {
			switch id, d := slot.id, slot.duty; {
			case d != slot.completed:
			case d.State == "prepare" && !slot.hasFailed:
				ready = append(ready, object{"partition": id, "move": d.Move})
			case d.State == "release":
				released = append(released, object{"partition": id, "move": d.Move, "token": d.Token})
			}
		}
		o.unreported = nil
		if (len(o.loads) > 0 || o.ownLoad != nil || o.sampler != nil) && time.Since(loadsSent) >= loadsEvery {
			if o.ownLoad != nil {
				own = object{"incarnation": o.member.incarnation, "load": *o.ownLoad}
			}
			loads, ranges = o.measureLocked(time.Now())
			loadsSent = time.Now()
		}
		s.mu.Unlock()
		for key, reports := range map[string][]object{"ready": ready, "released": released} {
			for some := range slices.Chunk(reports, partitionsPerRequest) {
				err := s.write(o.ctx, newRequest("POST", route+"/report", object{key: some}), nil).err
				if err != nil && o.ctx.Err() == nil {
					s.client.warn("cannot report partitions", "member", o.member.id, "error", err)
				}
			}
		}
		// Loads are hints, so a failure is ignored.
		for some := range slices.Chunk(loads, partitionsPerRequest) {
			s.attempt(o.ctx, newRequest("POST", route+"/loads", object{"loads": some}), writePatience)
		}
		if len(ranges) > 0 {
			// A server of an earlier release has no such route, and refuses only this request.
			s.attempt(o.ctx, newRequest("POST", route+"/samples", object{"ranges": ranges}), writePatience)
		}
		if own != nil {
			s.attempt(o.ctx, newRequest("POST", route+"/loads", object{"loads": []object{}, "member": own}), writePatience)
		}
	}
}
