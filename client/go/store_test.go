package folkmoot

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"testing"
)

// A further field would break the literals of released programs that name no fields.
var _ = Handler{nil, nil, nil, nil, nil, nil, nil}

// store is a member that logs its calls. started and each Prepare wait for a result.
type store struct {
	*mock
	log
	results chan error
	owner   *Owner
}

// newStore returns a member of a group without a map.
func newStore(t *testing.T, hasStarted bool) *store {
	s := &store{mock: newMock(t, 1), results: make(chan error)}
	t.Cleanup(func() { close(s.results) })
	member := &Member{group: NewGroup(s.Session, "g"), id: "w", incarnation: 5}
	s.Session.mu.Lock()
	s.members[membership{"g", "w"}] = member
	s.Session.mu.Unlock()
	handler := Handler{
		Prepare: func(ctx context.Context, _ PartitionID, _ Keys) error {
			if it, ok := PreparationFrom(ctx); !ok {
				s.add("unknown")
			} else if it.Source == nil {
				s.add(it.Data)
			} else {
				s.add(it.Data, it.Source.Member, it.Source.Address, it.Source.Token)
			}
			select {
			case err := <-s.results:
				return err
			case <-ctx.Done():
				return nil
			}
		},
		Serve: func(p *Partition) { s.add("serve", p.ID) },
		Drop:  func(id PartitionID, _ Keys) { s.add("drop", id) },
		Split: func(id PartitionID, _ Keys, parts map[PartitionID]Keys) { s.add("split", id, len(parts)) },
	}
	result := Async(func() (*Owner, error) {
		if !hasStarted {
			return member.Own(background, handler)
		}
		return member.OwnReplicas(background, handler, func(ctx context.Context, replicas map[PartitionID]Keys) {
			s.add("started", slices.Sorted(maps.Keys(replicas)))
			select {
			case <-s.results:
			case <-ctx.Done():
			}
			s.add("returns")
		})
	})
	s.renew(Receive(t, s.beats), `,"members":[{"state":"listed","incarnation":5,"layout":0,"partitions":[]}]`)
	s.owner = Must(result(t))
	return s
}

// list answers a heartbeat. Without idle, it does so as an older server.
func (s *store) list(partitions string, idle ...string) {
	text := `,"members":[{"state":"listed","incarnation":5,"layout":2,"partitions":[` + partitions + "]"
	if idle != nil {
		text += `,"idle":[` + idle[0] + "]"
	}
	s.renew(s.beat(), text+"}]")
}

// requireNoFurtherCall waits until only so many replicas have not ended, and checks the log.
func (s *store) requireNoFurtherCall(replicas int) {
	s.t.Helper()
	Eventually(s.t, "the ends of replicas", func() bool {
		s.Session.mu.Lock()
		defer s.Session.mu.Unlock()
		return len(s.owner.slots) == replicas
	})
	s.await(s.t)
}

func span(id, first, last int, rest string) string {
	return fmt.Sprintf(`{"partition":%d,"first":"%x","last":"%x"%s}`, id, first, last, rest)
}

const owning = `,"state":"own","token":9`

func TestStoreStartsOnceWithAllReplicasAndBeforeAnyOtherCall(t *testing.T) {
	s, own := newStore(t, true), span(1, 0, 9, owning)
	s.list(own, span(2, 10, 19, ""))
	s.await(t, "started [1 2]")
	s.list(own, span(2, 10, 19, ""))
	Equal(t, len(s.owner.Owned()), 0)
	s.results <- nil
	s.await(t, "returns", "serve 1")
	s.list(own, span(3, 10, 14, "")+","+span(4, 15, 19, ""))
	s.await(t, "split 2 2")
	s.list(own+","+span(3, 10, 14, owning), span(4, 15, 19, ""))
	s.await(t, "serve 3")
	s.list(own+","+span(3, 10, 14, owning), "")
	s.await(t, "drop 4")
	s.requireNoFurtherCall(2)
}

func TestStoreGetsNoIdleReplicasWithOwnOrAfterAStartAtAnOlderServer(t *testing.T) {
	for _, hasStarted := range []bool{false, true} {
		s, own := newStore(t, hasStarted), span(1, 0, 9, owning)
		s.list(own)
		s.await(t, "serve 1")
		s.list(own, span(2, 10, 19, ""))
		s.list(own, "")
		s.requireNoFurtherCall(1)
	}
}

func TestStoreGetsTheEndOfAQueuedReplicaOnlyIfItKnowsOfIt(t *testing.T) {
	const queued = `,"state":"prepare"`
	for hasStarted, ends := range map[bool][]string{false: nil, true: {"split 1 1", "drop 2"}} {
		s := newStore(t, hasStarted)
		s.list(span(1, 0, 9, queued), "")
		if hasStarted {
			s.await(t, "started [1]")
			s.results <- nil
			s.await(t, "returns")
		}
		s.list(span(2, 0, 4, queued), "")
		s.list("", "")
		s.await(t, ends...)
		s.requireNoFurtherCall(0)

		s.list(span(3, 0, 9, `,"state":"follow"`), "")
		s.list(span(3, 0, 9, queued), "")
		s.list(span(4, 0, 4, queued), "")
		s.await(t, "split 3 1")
		s.list("", "")
		s.await(t, "drop 4")
		s.requireNoFurtherCall(0)
	}
}

func TestStoreFreesNothingThatAnOlderServerOmits(t *testing.T) {
	s, part := newStore(t, true), span(2, 0, 4, owning)
	s.list("", span(1, 0, 9, ""))
	s.await(t, "started [1]")
	s.results <- nil
	s.list(part)
	s.await(t, "returns", "serve 2")
	s.list(part, span(3, 5, 9, ""))
	s.requireNoFurtherCall(2)
}

func TestStoreEndsItsStartWithItsMembership(t *testing.T) {
	s := newStore(t, true)
	s.list("", span(1, 0, 9, ""))
	s.await(t, "started [1]")
	s.list("", "")
	s.renew(s.beat(), `,"members":[{"state":"gone"}]`)
	s.await(t, "returns")
	s.requireNoFurtherCall(0)
}

func TestStoreFreesNothingWhenItsMapIsRemoved(t *testing.T) {
	s := newStore(t, false)
	s.list(span(1, 0, 9, `,"state":"follow"`), "")
	s.renew(s.beat(), `,"members":[{"state":"listed","incarnation":5,"layout":0,"partitions":[]}]`)
	// A Drop would precede this call.
	s.list(span(1, 0, 9, owning), "")
	s.await(t, "serve 1")
}

func TestStorePreparesForEachMoveFromThePresentSource(t *testing.T) {
	s := newStore(t, false)
	prepare := func(rest string) { s.list(span(1, 0, 9, `,"state":"prepare","move":`+rest), "") }
	prepare(`10`)
	s.await(t, "unknown")
	prepare(`11,"data":"empty","source_member":"a","source_address":"a:1","source_token":7`)
	s.await(t, "empty a a:1 7")
	// The list of an older server changes no source.
	prepare(`11`)
	prepare(`11,"data":"empty","source_member":"a","source_address":"a:1","source_token":7`)
	prepare(`11,"data":"empty"`)
	s.await(t, "empty")
	s.results <- errors.New("the disk is busy")
	s.await(t, "empty")
	// Without a move, the replica only waits.
	prepare(`0,"data":"empty"`)
	prepare(`0,"data":"empty"`)
	prepare(`12,"data":"behind"`)
	s.await(t, "behind")
	s.results <- nil
	report := s.expect(1, `{"ready":[{"move":12,"partition":1}]}`)
	prepare(`13,"data":"behind","source_member":"b","source_address":"b:1","source_token":13`)
	report.reply(200, "{}")
	s.await(t, "behind b b:1 13")
}

func TestStoreEndsOnlyAPreparationThatHasReadItsSource(t *testing.T) {
	s, attempts := newStore(t, false), make(chan context.Context, 2)
	s.Session.mu.Lock()
	s.owner.handler.Prepare = func(ctx context.Context, _ PartitionID, _ Keys) error {
		attempts <- ctx
		<-ctx.Done()
		return nil
	}
	s.Session.mu.Unlock()
	const task = `,"state":"prepare","move":11,"data":"empty"`
	s.list(span(1, 0, 9, task+`,"source_member":"a","source_token":7`), "")
	first := Receive(t, attempts)
	s.list(span(1, 0, 9, task), "")
	s.requireNoFurtherCall(1)
	Equal(t, first.Err() == nil, true)
	PreparationFrom(first)
	next, _ := PreparationFrom(Receive(t, attempts))
	Equal(t, next, Preparation{Data: DataEmpty})
}

func TestStoreServesAfterAChangeWithoutARegularHeartbeat(t *testing.T) {
	s := newStore(t, false)
	s.holdsPauses.Store(true)
	Receive(t, s.watching).answer <- func(w http.ResponseWriter) {
		fmt.Fprint(w, "event: changed\ndata: {}\n\n")
		w.(http.Flusher).Flush()
		<-s.Done()
	}
	for range 3 {
		s.renew(Receive(t, s.beats), `,"members":[{"state":"unknown"}]`)
		pause := Receive(t, s.pauses)
		Equal(t, pause.length < retryPause, true)
		pause.end()
	}
	s.renew(Receive(t, s.beats), listing(`"own","token":9`))
	s.await(t, "serve 3")
}
