package folkmoot

import (
	"strconv"
	"sync/atomic"
)

const seenHeader = "Folkmoot-Seen"

// lastSeen is the last transaction that a session has seen. A server that has applied it answers a heartbeat
// without waiting for the disks (rule R58).
type lastSeen struct{ atomic.Uint64 }

// record must precede any use of the response.
func (l *lastSeen) record(result response) {
	if zxid, err := strconv.ParseUint(result.header.Get(seenHeader), 10, 64); err == nil {
		l.raise(zxid)
	}
}

// recordEvent lets the next heartbeat reflect an event. Events alone do not show what a session has seen, and
// a proxy can drop the header.
func (l *lastSeen) recordEvent(zxid Zxid) {
	if l.Load() != 0 {
		l.raise(uint64(zxid))
	}
}

func (l *lastSeen) raise(zxid uint64) {
	for last := l.Load(); last < zxid && !l.CompareAndSwap(last, zxid); {
		last = l.Load()
	}
}
