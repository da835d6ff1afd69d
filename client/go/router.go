package folkmoot

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sort"
	"time"
)

// PartitionID identifies a partition within its map. Ids are never reused.
type PartitionID uint32

// Keys defines the keys of a partition: a range of their [KeyHash], or one name.
type Keys struct {
	IsRange bool
	// First and Last are both within the range.
	First, Last uint64
	Name        string
}

// keyIndex finds the partition of a key.
type keyIndex[T any] struct {
	names  map[string]T
	ranges []keyRange[T]
}

type keyRange[T any] struct {
	first, last uint64
	value       T
}

func (x *keyIndex[T]) add(keys Keys, value T) {
	if keys.IsRange {
		x.ranges = append(x.ranges, keyRange[T]{keys.First, keys.Last, value})
		return
	}
	if x.names == nil {
		x.names = map[string]T{}
	}
	x.names[keys.Name] = value
}

func (x *keyIndex[T]) sort() {
	slices.SortFunc(x.ranges, func(a, b keyRange[T]) int { return cmp.Compare(a.first, b.first) })
}

func (x *keyIndex[T]) find(key string) (T, bool) {
	hash := KeyHash([]byte(key))
	i := sort.Search(len(x.ranges), func(i int) bool { return x.ranges[i].last >= hash })
	if i < len(x.ranges) && x.ranges[i].first <= hash {
		return x.ranges[i].value, true
	}
	value, ok := x.names[key]
	return value, ok
}

// RouteMember is a member that has a replica of a partition.
type RouteMember struct{ ID, Address, Zone string }

// Route is a partition, and the members that have it. Do not modify Owner and Followers.
type Route struct {
	Partition PartitionID
	Keys      Keys
	// Owner is nil while the partition has none.
	Owner *RouteMember
	// Followers are the other members with a ready replica, as for reads. Do not use them for replication: they lack
	// the replicas that copy, which would miss writes. An owner needs [Partition.Replicate] or [Partition.Followers].
	Followers []RouteMember
	// Layout changes with the set of partitions. Send it with requests that name a partition: see [Owner.Layout].
	Layout Zxid
}

// Router finds the owner of a key in a local copy of the map. While the cluster is unreachable, it keeps
// its last copy. A route can always be outdated, so the receiver must check [Owner.PartitionOf].
type Router struct {
	replica
	table routeTable
	// announced is the stream's last event.
	announced mapEvent
	// through is the zxid of the copy, also without a map.
	through Zxid
	// behind is a time at which the copy was current, or nil while it reflects that event.
	behind *instant
	// floor is the zxid of the newest page so far. Only the updater uses it.
	floor Zxid
}

// mapEvent is the position of a server's copy. Layout is 0 without a map.
type mapEvent struct{ Zxid, Layout Zxid }

// followMap calls changed after each change of the group's map, and after each new connection.
func (g *Group) followMap(ctx context.Context, changed func(mapEvent)) *Error {
	return g.session.follow(ctx, stream{
		path: func() string { return g.route() + "/map/events" },
		handle: func(name string, data []byte) *Error {
			if name != "changed" {
				return nil
			}
			var event mapEvent
			if err := (response{body: data}).decode(&event); err != nil {
				return err
			}
			changed(event)
			return nil
		},
	})
}

// Router keeps a copy of the group's map until the context or the session ends, or until Close. The group
// need not have a map yet.
func (g *Group) Router(ctx context.Context) (*Router, error) { return g.router(ctx, g.session.client) }

// Router keeps a copy of a group's map across the client's sessions, as [Client.Cache] does for nodes.
func (c *Client) Router(ctx context.Context, group string) (*Router, error) {
	return NewGroup(nil, group).router(ctx, c)
}

func (g *Group) router(ctx context.Context, c *Client) (*Router, error) {
	if err := checkName(g.name); err != nil {
		return nil, err
	}
	r := &Router{}
	r.age = r.Age
	var former *Session
	update := func(ctx context.Context, s *Session) (failure *Error) {
		if s != former {
			// The new session can belong to a cluster with another history.
			former, r.floor, r.through = s, 0, 0
		}
		g := NewGroup(s, g.name)
		ctx, cancel := context.WithCancel(ctx)
		isOutdated, ended := newSignal(), make(chan *Error, 1)
		go func() {
			defer cancel()
			ended <- g.followMap(ctx, func(event mapEvent) { r.announce(event); isOutdated.raise() })
		}()
		failure = r.refresh(ctx, g, isOutdated)
		cancel()
		return cmp.Or(<-ended, failure)
	}
	if err := r.open(ctx, c, g.session, "map "+g.name, update); err != nil {
		return nil, err
	}
	return r, nil
}

func (r *Router) announce(event mapEvent) {
	current := r.client.now().add(-r.Age())
	r.mu.Lock()
	defer r.mu.Unlock()
	r.announced = event
	r.compareLocked(current)
	r.fresh.confirm(mapQuiet)
}

// compareLocked records whether the copy, which was current at the given time, reflects the last event.
func (r *Router) compareLocked(current instant) {
	if r.behind = nil; r.announced.Zxid > r.through {
		r.behind = &current
	}
}

// Age returns how old the copy may be. It is 0 while the router receives the map's changes and has applied
// them all, and the session is active.
func (r *Router) Age() time.Duration {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.behind == nil {
		return r.feed.Age()
	}
	return max(r.feed.Age(), -r.client.now().until(*r.behind))
}

// refresh reads the changes of the map after each signal, until the context ends.
func (r *Router) refresh(ctx context.Context, g *Group, isOutdated signal) *Error {
	for isFirst := true; ; {
		select {
		case <-isOutdated:
		case <-ctx.Done():
			return nil
		}
		began, current := time.Now(), r.client.now().add(-r.feed.Age())
		r.mu.RLock()
		announced, isBehind := r.announced, r.behind != nil
		r.mu.RUnlock()
		if !isFirst && !isBehind {
			continue
		}
		// Each page can come from another server. One that lags behind must neither hide the announced
		// change, nor bring back former owners.
		newest, since := r.floor, r.zxid
		if isFirst {
			since = 0
		}
		changes, err := g.readChanges(ctx, since, func(result response, floor Zxid) bool {
			r.mu.RLock()
			// The stream can have left the only server with that zxid, or the map can have been removed.
			if r.announced.Zxid < announced.Zxid || r.announced.Layout == 0 {
				announced = r.announced
			}
			r.mu.RUnlock()
			var page struct{ Zxid Zxid }
			if err := result.decode(&page); err != nil {
				return err.Code == ErrUnknownMap && (announced.Layout != 0 || announced.Zxid < r.floor)
			}
			newest = max(newest, page.Zxid)
			return page.Zxid < max(announced.Zxid, r.floor, floor)
		})
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && !err.Retryable:
			return err
		case err != nil:
			r.report(err)
			isOutdated.raise()
			continue
		}
		// Lookups need not wait while a whole map is indexed.
		var whole routeTable
		if changes.isWhole {
			whole.apply(changes)
		}
		r.mu.Lock()
		if changes.isWhole {
			r.table = whole
		} else {
			r.table.apply(changes)
		}
		zxid := changes.zxid
		r.updatedLocked(zxid, zxid != r.zxid)
		r.through, r.floor = cmp.Or(zxid, announced.Zxid), max(newest, announced.Zxid)
		r.compareLocked(current)
		r.mu.Unlock()
		isFirst = false
		// A large map that changes continuously must not keep the server busy.
		g.session.sleep(ctx, min(time.Since(began), time.Second))
	}
}

// Route returns the route of a key, or false if no partition contains it. In a map of ranges, a key
// belongs to the range with its [KeyHash]; in a map of names, to the partition with that name.
func (r *Router) Route(key string) (Route, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	id, ok := r.table.index.find(key)
	if !ok {
		return Route{}, false
	}
	return r.table.route(id), true
}

// Routes returns the routes of all partitions, ordered by id.
func (r *Router) Routes() []Route {
	r.mu.RLock()
	defer r.mu.RUnlock()
	var routes []Route
	for _, id := range slices.Sorted(maps.Keys(r.table.routes)) {
		routes = append(routes, r.table.route(id))
	}
	return routes
}
