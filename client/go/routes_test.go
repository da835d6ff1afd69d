package folkmoot

import (
	"fmt"
	"strings"
	"testing"
)

// pageOf returns a page whose layout is its zxid. A range is an id, and its first and last quarter of the hashes.
func pageOf(zxid int, keys string, ranges ...[3]uint64) string {
	var partitions []string
	for _, r := range ranges {
		partitions = append(partitions, fmt.Sprintf(`{"partition":%d,"key":{"range":{"first":%d,"last":%d}}}`, r[0], r[1]<<62, (r[2]+1)<<62-1))
	}
	return fmt.Sprintf(`{"zxid":%d,"layout":%d,%s"partitions":[%s]}`, zxid, zxid, keys, strings.Join(partitions, ","))
}

func TestARouterReadsOnlyDifferences(t *testing.T) {
	m := newMock(t, 1)
	result := Async(func() (*Router, error) { return NewGroup(m.Session, "g").Router(background) })
	events := Receive(t, m.watching).stream(t)
	announce := func(zxid int) {
		events <- fmt.Sprintf("event: changed\ndata: {\"zxid\":%d,\"layout\":%d}\n\n", zxid, zxid)
	}
	// Range 0 is split between two pages.
	announce(8)
	m.expect(0, "/map?limit=1000 ").respond(200, pageOf(8, `"next":0,`, [3]uint64{0, 0, 1}))
	m.expect(0, "after=0 ").respond(200, pageOf(9, "", [3]uint64{1, 2, 3}, [3]uint64{2, 0, 0}, [3]uint64{3, 1, 1}))
	m.expect(0, "1000&since=8").respond(200, pageOf(8, `"removed":[],`))
	m.expect(0, "1000&since=8").respond(200, pageOf(9, `"removed":[0],`, [3]uint64{2, 0, 0}, [3]uint64{3, 1, 1}))
	router := Must(result(t))
	check := func(layout, count int, byQuarter ...PartitionID) {
		t.Helper()
		Equal(t, len(router.Routes()), count)
		for number := range 100 {
			key := fmt.Sprint(number)
			route, ok := router.Route(key)
			Equal(t, []any{route.Partition, route.Layout, ok}, []any{byQuarter[KeyHash([]byte(key))>>62], layout, true})
		}
	}
	check(9, 3, 2, 3, 1, 1)

	announce(11)
	m.expect(0, "since=9").respond(200, pageOf(11, `"removed":[3,1,4],"next":5,`, [3]uint64{5, 1, 2}))
	last := m.expect(0, "after=5&since=9")
	check(9, 3, 2, 3, 1, 1)
	last.respond(200, pageOf(11, `"removed":[],`, [3]uint64{6, 3, 3}))
	Receive(t, router.Changed())
	check(11, 3, 2, 5, 5, 6)

	// The map was created again.
	announce(20)
	m.expect(0, "since=11").respond(200, pageOf(20, "", [3]uint64{0, 0, 3}))
	Receive(t, router.Changed())
	check(20, 1, 0, 0, 0, 0)

	// The server is of an earlier release.
	announce(21)
	m.expect(0, "since=20").respond(400, refusal("usage", false, false))
	m.expect(0, "/map?limit=1000 ").respond(200, pageOf(21, "", [3]uint64{1, 0, 1}, [3]uint64{2, 2, 3}))
	Receive(t, router.Changed())
	check(21, 2, 1, 1, 2, 2)
}
