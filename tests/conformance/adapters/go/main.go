// The adapter of the Go client. The README of the suite describes its protocol.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"maps"
	"os"
	"os/signal"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	folkmoot "github.com/folkmoot/folkmoot/client/go"
)

type fields = map[string]any

type command struct {
	ID, Of                              uint64
	Op, Path, Data                      string
	Ephemeral, Sequential, Shared, Slow bool
	Only                                *folkmoot.PartitionID
	Version, Under                      *uint64
	Partition                           *folkmoot.PartitionID
	From                                *folkmoot.Zxid
	Operations                          []command
	Recipe, Mount, Name, Operation      string
	Argument, Outcome                   json.RawMessage
	Candidate, Item                     string
	Service, With, Text                 string
	Obeys, Strict                       bool
	ByClient                            bool          `json:"by_client"`
	ExitOnOverrun                       bool          `json:"exit_on_overrun"`
	ShutdownTimeout                     time.Duration `json:"shutdown_timeout_ms"`
	Busy, Started                       bool
	Amount, Failures                    int64
	Permits, Count, Participants        int
	Group, Member, Address, Key, Kind   string
	Timeout                             time.Duration  `json:"timeout_ms"`
	RequestTimeout                      time.Duration  `json:"request_timeout_ms"`
	Wait                                *time.Duration `json:"wait_ms"`
	SlowPrepare                         bool           `json:"slow_prepare"`
	treeArguments
	followerArguments
}

// owning is an owner of partitions.
type owning struct {
	*folkmoot.Owner
	assignments sync.Map
	proceed     func()
}

var (
	// objects has the keys "client" and "session", and the others under the ids of their commands.
	objects sync.Map
	cancels sync.Map
	output  sync.Mutex
)

func main() {
	reportLogs()
	for input := json.NewDecoder(os.Stdin); ; {
		var c command
		if err := input.Decode(&c); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		ctx, cancel := context.WithCancel(context.Background())
		cancels.Store(c.ID, cancel)
		go func() {
			if reply, err := run(ctx, c); err != nil {
				write(fields{"id": c.ID, "error": describe(ctx, err)})
			} else {
				write(fields{"id": c.ID, "ok": reply})
			}
		}()
	}
}

func write(line fields) {
	output.Lock()
	defer output.Unlock()
	if err := json.NewEncoder(os.Stdout).Encode(line); err != nil {
		log.Fatal(err)
	}
}

func (c command) event(name string, facts fields) {
	facts["event"], facts["of"] = name, c.ID
	write(facts)
}

func describe(ctx context.Context, err error) fields {
	var failure *folkmoot.Error
	if errors.As(err, new(ownError)) {
		failure = &folkmoot.Error{Code: "service-ended", Message: err.Error()}
	} else if !errors.As(err, &failure) {
		log.Fatalf("an error has no code: %v", err)
	}
	code := failure.Code
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		code = "cancelled"
	}
	return fields{"code": code, "retryable": failure.Retryable, "outcome_unknown": failure.OutcomeUnknown, "message": failure.Message}
}

func (c command) keep(object any, err error) (fields, error) {
	objects.Store(c.ID, object)
	return fields{}, err
}

func stored[T any](key any) T {
	object, _ := objects.Load(key)
	return object.(T)
}

func (c command) options() (options []folkmoot.Option) {
	if c.Ephemeral {
		options = append(options, folkmoot.WithEphemeral())
	}
	if c.Sequential {
		options = append(options, folkmoot.WithSequential())
	}
	if c.Version != nil {
		options = append(options, folkmoot.WithVersion(*c.Version))
	}
	if c.Under != nil && c.Partition != nil {
		guard := stored[*owning](*c.Under).assignment(*c.Partition).Guard()
		options = append(options, folkmoot.WithGuard(guard))
	} else if c.Under != nil {
		options = append(options, folkmoot.WithGuard(stored[*folkmoot.Grant](*c.Under).Guard()))
	}
	return options
}

// sessionOr returns the session of the command `session` that `of` names, or else the adapter's.
func (c command) sessionOr(own *folkmoot.Session) *folkmoot.Session {
	if c.Of == 0 {
		return own
	}
	return stored[*folkmoot.Session](c.Of)
}

// limited returns the context for a call that can have `wait_ms`.
func (c command) limited(ctx context.Context) (context.Context, context.CancelFunc) {
	if c.Wait == nil {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, *c.Wait*time.Millisecond)
}

func run(ctx context.Context, c command) (fields, error) {
	switch c.Op {
	case "open":
		return open(ctx, c)
	case "cancel", "shutdown":
		cancel, _ := cancels.Load(c.Of)
		cancel.(context.CancelFunc)()
		return fields{}, nil
	}
	s := stored[*folkmoot.Session]("session")
	limited, cancel := c.limited(ctx)
	defer cancel()
	switch c.Op {
	case "until_signal":
		signalled, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
		defer stop()
		c.event("waiting", fields{})
		<-signalled.Done()
		return fields{}, s.Close()
	case "close":
		return fields{}, s.Close()
	case "create":
		result, err := s.Create(ctx, c.Path, []byte(c.Data), c.options()...)
		return fields{"path": result.Path}, err
	case "get":
		node, err := s.Get(ctx, c.Path)
		return fields{"data": string(node.Data), "version": node.Stat.Version}, err
	case "set":
		result, err := s.Set(ctx, c.Path, []byte(c.Data), c.options()...)
		return fields{"version": result.Version}, err
	case "delete":
		_, err := s.Delete(ctx, c.Path, c.options()...)
		return fields{}, err
	case "children":
		children, err := s.Children(ctx, c.Path)
		return fields{"children": children}, err
	case "multi":
		return multi(ctx, s, c)
	case "read":
		return read(ctx, s, c)
	case "put_node":
		result, err := s.Put(ctx, c.Path, []byte(c.Data), c.treeOptions()...)
		return fields{"version": result.Version, "zxid": result.Zxid}, err
	case "txn":
		return transact(ctx, s, c)
	case "watch":
		return watch(ctx, s, c)
	case "age":
		return fields{"age_ms": stored[*folkmoot.Watch](c.Of).Age().Milliseconds()}, nil
	case "call":
		var reply json.RawMessage
		err := s.Call(limited, c.Mount, c.Operation, c.Argument, &reply)
		return fields{"reply": reply}, err
	case "acquire":
		return acquire(ctx, limited, s, c)
	case "safe":
		return fields{"safe": stored[*folkmoot.Grant](c.Of).Err() == nil}, nil
	case "release":
		if c.Outcome != nil {
			return fields{}, stored[*folkmoot.Grant](c.Of).ReleaseWith(ctx, c.Outcome)
		}
		return fields{}, stored[*folkmoot.Grant](c.Of).Release(ctx)
	case "observe":
		return observe(ctx, s, c)
	case "add":
		total, err := folkmoot.NewCounter(s, c.Mount).Add(ctx, c.Amount)
		return fields{"total": total}, err
	case "put":
		return fields{}, folkmoot.NewQueue(s, c.Mount, c.Name).Put(ctx, c.Item)
	case "take":
		delivery, err := folkmoot.NewQueue(s, c.Mount, c.Name).Take(limited)
		if err != nil {
			return nil, err
		}
		objects.Store(c.ID, delivery)
		return fields{"item": delivery.Item, "attempt": delivery.Attempt}, nil
	case "ack":
		return fields{}, stored[*folkmoot.Delivery](c.Of).Ack(ctx)
	case "length":
		length, err := folkmoot.NewQueue(s, c.Mount, c.Name).Length(ctx)
		return fields{"ready": length.Ready, "delayed": length.Delayed, "taken": length.Taken, "dead": length.Dead}, err
	case "latch_close":
		_, err := folkmoot.NewLatch(s, c.Mount, c.Name).Close(ctx, c.Count)
		return fields{}, err
	case "latch_count_down":
		count, err := folkmoot.NewLatch(s, c.Mount, c.Name).CountDown(ctx)
		return fields{"count": count}, err
	case "latch_wait":
		return fields{}, folkmoot.NewLatch(s, c.Mount, c.Name).Wait(ctx)
	case "barrier_enter":
		return c.keep(folkmoot.NewBarrier(s, c.Mount, c.Name).Enter(ctx, c.Participants))
	case "barrier_leave":
		return fields{}, stored[*folkmoot.Participant](c.Of).Leave(ctx)
	case "rate_try":
		_, err := folkmoot.NewRateLimit(s, c.Mount, c.Name).TryTake(ctx, c.Permits)
		if errors.Is(err, folkmoot.ErrLimited) {
			return fields{"granted": false}, nil
		}
		return fields{"granted": true}, err
	case "join":
		member, err := folkmoot.NewGroup(c.sessionOr(s), c.Group).Join(ctx, c.Member, folkmoot.MemberSpec{Address: c.Address})
		if err != nil {
			return nil, err
		}
		objects.Store(c.ID, member)
		return fields{"incarnation": member.Incarnation()}, nil
	case "leave":
		return fields{}, stored[*folkmoot.Member](c.Of).Leave(ctx)
	case "members":
		return members(ctx, s, c)
	case "own":
		return c.keep(own(ctx, s, c))
	case "proceed":
		stored[*owning](c.Of).proceed()
		return fields{}, nil
	case "decline":
		o := stored[*owning](c.Of)
		map[string]func(folkmoot.PartitionID){"failed": o.Fail, "give-back": o.GiveBack, "unready": o.Unready}[c.Kind](*c.Partition)
		return fields{}, nil
	case "record":
		stored[*owning](c.Of).RecordKey(c.Key, uint64(c.Count))
		return fields{}, nil
	case "owns":
		if partition := stored[*owning](c.Of).Partition(*c.Partition); partition != nil {
			return fields{"token": partition.Token()}, nil
		}
		return fields{"token": nil}, nil
	case "followers", "followers_changed", "admit_copy", "withdraw", "replicate":
		return ofFollowers(ctx, c)
	case "cluster_id":
		id, err := stored[*folkmoot.Client]("client").ClusterID(ctx)
		return fields{"cluster": id}, err
	case "router":
		return c.keep(folkmoot.NewGroup(s, c.Group).Router(ctx))
	case "route":
		router := stored[*folkmoot.Router](c.Of)
		reply := fields{"partition": nil, "owner": nil, "address": nil, "age_ms": router.Age().Milliseconds()}
		if route, ok := router.Route(c.Key); ok {
			if reply["partition"] = route.Partition; route.Owner != nil {
				reply["owner"], reply["address"] = route.Owner.ID, route.Owner.Address
			}
		}
		return reply, nil
	}
	return ofClient(ctx, c)
}

func open(ctx context.Context, c command) (fields, error) {
	config, err := folkmoot.ConfigFromEnvironment()
	if err != nil {
		return nil, err
	}
	config.SessionTimeout = c.Timeout * time.Millisecond
	config.ShutdownTimeout = c.ShutdownTimeout * time.Millisecond
	config.ExitOnOverrun = c.ExitOnOverrun
	config.RequestTimeout = c.RequestTimeout * time.Millisecond
	client, err := folkmoot.New(config)
	if err != nil {
		return nil, err
	}
	session, err := client.NewSession(ctx)
	if err != nil {
		return nil, err
	}
	objects.Store("client", client)
	objects.Store("session", session)
	return fields{"session": session.ID()}, nil
}

func multi(ctx context.Context, s *folkmoot.Session, c command) (fields, error) {
	txn := s.Txn(ctx)
	for _, op := range c.Operations {
		switch op.Op {
		case "check":
			txn = txn.Then(folkmoot.OpCheck(op.Path, op.options()...))
		case "create":
			txn = txn.Then(folkmoot.OpCreate(op.Path, []byte(op.Data), op.options()...))
		case "set":
			txn = txn.Then(folkmoot.OpSet(op.Path, []byte(op.Data), op.options()...))
		case "delete":
			txn = txn.Then(folkmoot.OpDelete(op.Path, op.options()...))
		}
	}
	_, err := txn.Commit()
	return fields{}, err
}

func watch(ctx context.Context, s *folkmoot.Session, c command) (fields, error) {
	start := folkmoot.WithSnapshot()
	if c.From != nil {
		start = folkmoot.WithAfter(*c.From)
	}
	w, err := s.Watch(ctx, c.Path, folkmoot.WithRecursive(), folkmoot.WithData(), start)
	if err != nil {
		return nil, err
	}
	objects.Store(c.ID, w)
	reply := fields{}
	if c.From == nil {
		nodes := fields{}
		for _, node := range (<-w.Events()).Changes {
			nodes[node.Path] = string(node.Data)
		}
		reply["nodes"] = nodes
	}
	go func() {
		for event := range w.Events() {
			var changes []fields
			for _, change := range event.Changes {
				changes = append(changes, fields{"path": change.Path, "change": change.Kind, "data": string(change.Data)})
			}
			c.event("transaction", fields{"zxid": event.Zxid, "changes": changes})
		}
		c.event("ended", fields{"code": describe(ctx, w.Err())["code"]})
	}()
	return reply, nil
}

func acquire(ctx, limited context.Context, s *folkmoot.Session, c command) (fields, error) {
	s = c.sessionOr(s)
	isTry := c.Wait != nil && *c.Wait == 0
	lock, semaphore := folkmoot.NewLock(s, c.Mount, c.Name), folkmoot.NewSemaphore(s, c.Mount, c.Name)
	if c.Shared {
		lock = folkmoot.NewSharedLock(s, c.Mount, c.Name)
	}
	var grant *folkmoot.Grant
	var err error
	switch {
	case c.ByClient:
		grant, err = stored[*folkmoot.Client]("client").Lock(limited, c.Mount, c.Name)
	case c.Recipe == "grant":
		grant, err = s.Hold(limited, c.Mount, fields{"name": c.Name})
	case c.Recipe == "lock" && isTry:
		grant, err = lock.TryAcquire(ctx)
	case c.Recipe == "lock":
		grant, err = lock.Acquire(limited)
	case c.Recipe == "semaphore" && isTry:
		grant, err = semaphore.TryAcquire(ctx, max(c.Permits, 1))
	case c.Recipe == "semaphore":
		grant, err = semaphore.Acquire(limited, max(c.Permits, 1))
	default:
		grant, err = folkmoot.NewElection(s, c.Mount, c.Name).Campaign(ctx, c.Candidate, "")
	}
	isOver := errors.Is(err, folkmoot.ErrHeld) || errors.Is(err, context.DeadlineExceeded)
	isOutage := c.Strict && errors.Is(err, folkmoot.ErrNoServerReachable)
	if c.Wait != nil && isOver && !isOutage {
		return fields{"token": nil}, nil
	} else if err != nil {
		return nil, err
	}
	objects.Store(c.ID, grant)
	context.AfterFunc(grant, func() { c.event("stop", fields{}) })
	return fields{"token": grant.Token(), "reply": grant.Reply()}, nil
}

func observe(ctx context.Context, s *folkmoot.Session, c command) (fields, error) {
	observer, err := folkmoot.NewElection(s, c.Mount, c.Name).Observe(ctx)
	if err != nil {
		return nil, err
	}
	go func() {
		for leader := range observer.Leaders() {
			if leader == nil {
				c.event("leader", fields{"leader": nil})
			} else {
				c.event("leader", fields{"leader": leader.ID, "data": leader.Data, "token": leader.Token})
			}
		}
	}()
	return fields{}, nil
}

func members(ctx context.Context, s *folkmoot.Session, c command) (fields, error) {
	all, err := folkmoot.NewGroup(s, c.Group).Members(ctx)
	listed := make([]fields, len(all))
	for i, member := range all {
		if listed[i] = (fields{"id": member.ID, "state": member.State, "address": nil}); member.Spec != nil {
			listed[i]["address"] = member.Spec.Address
		}
	}
	return fields{"members": listed}, err
}

// mayFinish reports whether a partition's context has ended for an orderly handover.
func mayFinish(partition *folkmoot.Partition) bool {
	cause := context.Cause(partition)
	stops := errors.Is(cause, folkmoot.ErrMemberLeft) || errors.Is(cause, folkmoot.ErrSessionEnded)
	return errors.Is(cause, folkmoot.ErrRevoked) || stops && partition.Lease().Err() == nil
}

// own reports the end of a partition's context as `revoked` or `lost`, by its cause.
func own(ctx context.Context, s *folkmoot.Session, c command) (o *owning, err error) {
	proceeds := make(chan struct{})
	o = &owning{proceed: sync.OnceFunc(func() { close(proceeds) })}
	var calls atomic.Int64
	serve := func(partition *folkmoot.Partition) error {
		if c.Busy {
			if _, err := s.Get(partition, "/"); err != nil {
				return err
			}
		}
		o.assignments.Store(partition.ID, partition)
		c.event("assigned", fields{"partition": partition.ID, "token": partition.Token()})
		if calls.Add(1) <= c.Failures {
			return errors.New("the case has asked for a failure")
		}
		mayProceed := (<-chan struct{})(proceeds)
		if !c.Slow || c.Only != nil && *c.Only != partition.ID {
			mayProceed = partition.Done()
		}
		if <-partition.Done(); mayFinish(partition) {
			c.event("revoked", fields{"partition": partition.ID})
			select {
			case <-mayProceed:
				return nil
			case <-partition.Lease().Done():
			}
		}
		c.event("lost", fields{"partition": partition.ID})
		<-mayProceed
		return nil
	}
	handler := folkmoot.Handler{
		Prepare: func(ctx context.Context, id folkmoot.PartitionID, _ folkmoot.Keys) error {
			preparation, _ := folkmoot.PreparationFrom(ctx)
			facts := fields{"partition": id, "data": preparation.Data}
			if it := preparation.Source; it != nil {
				facts["source"] = fields{"member": it.Member, "address": it.Address, "token": it.Token}
				facts["ticket"] = preparation.Ticket
			}
			if c.event("prepare", facts); !c.SlowPrepare {
				return nil
			}
			select {
			case <-proceeds:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		},
		Follow: func(id folkmoot.PartitionID, _ folkmoot.Keys) { c.event("follow", fields{"partition": id}) },
		Drop:   func(id folkmoot.PartitionID, _ folkmoot.Keys) { c.event("dropped", fields{"partition": id}) },
		Merge: func(id folkmoot.PartitionID, _ folkmoot.Keys, whole folkmoot.PartitionID, _ folkmoot.Keys) {
			c.event("merged", fields{"partition": id, "whole": whole})
		},
		Split: func(id folkmoot.PartitionID, _ folkmoot.Keys, parts map[folkmoot.PartitionID]folkmoot.Keys) {
			c.event("split", fields{"partition": id, "parts": slices.Sorted(maps.Keys(parts))})
		},
	}
	if c.Busy || c.Failures > 0 {
		handler.TryServe = serve
	} else {
		handler.Serve = func(partition *folkmoot.Partition) { _ = serve(partition) }
	}
	member := stored[*folkmoot.Member](c.Of)
	if !c.Started {
		o.Owner, err = member.Own(ctx, handler)
		return o, err
	}
	o.Owner, err = member.OwnReplicas(ctx, handler, func(_ context.Context, replicas map[folkmoot.PartitionID]folkmoot.Keys) {
		c.event("started", fields{"partitions": slices.AppendSeq([]folkmoot.PartitionID{}, maps.Keys(replicas))})
	})
	return o, err
}
