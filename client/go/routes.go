package folkmoot

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sort"
)

// splicesMax is the number of removed partitions beyond which a new index is cheaper than changes in place.
const splicesMax = 128

// routeTable is a router's copy of a map.
type routeTable struct {
	layout Zxid
	// routes lack their Layout, so that a split changes only its own.
	routes map[PartitionID]Route
	index  keyIndex[PartitionID]
}

// routeChanges leads from one layout to another, or replaces the copy.
type routeChanges struct {
	isWhole bool
	// zxid is that of the oldest page; 0 without a map.
	zxid, layout Zxid
	removed      []PartitionID
	routes       map[PartitionID]Route
}

func (t *routeTable) route(id PartitionID) Route {
	route := t.routes[id]
	route.Layout = t.layout
	return route
}

func (t *routeTable) apply(changes routeChanges) {
	inPlace := len(t.routes) > 0 && len(changes.removed) <= splicesMax
	if t.layout = changes.layout; t.routes == nil {
		t.routes = make(map[PartitionID]Route, len(changes.routes))
	}
	for _, id := range changes.removed {
		if route, ok := t.routes[id]; ok && inPlace {
			t.index.remove(route.Keys)
		}
		delete(t.routes, id)
	}
	for id, route := range changes.routes {
		if _, ok := t.routes[id]; !ok && inPlace {
			t.index.insert(route.Keys, id)
		}
		t.routes[id] = route
	}
	if !inPlace {
		t.index = keyIndex[PartitionID]{}
		for id, route := range t.routes {
			t.index.add(route.Keys, id)
		}
		t.index.sort()
	}
}

func (x *keyIndex[T]) place(keys Keys) int {
	return sort.Search(len(x.ranges), func(i int) bool { return x.ranges[i].first >= keys.First })
}

// insert does the same as add, and keeps the index sorted.
func (x *keyIndex[T]) insert(keys Keys, value T) {
	if !keys.IsRange {
		x.add(keys, value)
		return
	}
	x.ranges = slices.Insert(x.ranges, x.place(keys), keyRange[T]{keys.First, keys.Last, value})
}

// remove deletes keys that the sorted index contains.
func (x *keyIndex[T]) remove(keys Keys) {
	if !keys.IsRange {
		delete(x.names, keys.Name)
		return
	}
	i := x.place(keys)
	x.ranges = slices.Delete(x.ranges, i, i+1)
}

type mapPage struct {
	Zxid, Layout Zxid
	Next         *PartitionID
	// Removed is nil unless the page belongs to a difference.
	Removed    []PartitionID
	Members    []RouteMember
	Partitions []struct {
		Partition PartitionID
		Key       struct {
			Range *struct{ First, Last uint64 }
			Name  string
		}
		Owner *struct {
			Member string
			Lives  bool
		}
		Replicas []struct {
			Member       string
			Ready, Lives bool
		}
	}
}

// readChanges returns the changes of the map after since, or the whole map. isOutdated must reject a page
// that is older than floor.
//
// Pages of different layouts can have gaps and overlaps. A further pass then reads only the changes since
// the oldest of them, so the passes get shorter until one has a single layout (rule R67).
func (g *Group) readChanges(ctx context.Context, since Zxid, isOutdated func(result response, floor Zxid) bool) (routeChanges, *Error) {
	changes := routeChanges{routes: map[PartitionID]Route{}}
	var floor, newestLayout Zxid
	for after, isMixed := "", false; ; {
		path := g.route() + "/map?limit=1000" + after
		if since != 0 {
			path += fmt.Sprintf("&since=%d", since)
		}
		result := g.session.fetch(ctx, path, func(result response) bool { return isOutdated(result, floor) })
		// Earlier releases reject the parameter.
		if result.status == http.StatusBadRequest && since != 0 {
			since = 0
			continue
		}
		var page mapPage
		if err := result.decode(&page); err != nil {
			if err.Code == ErrUnknownMap {
				err = nil
			}
			return routeChanges{isWhole: true}, err
		}
		if after == "" {
			if page.Removed == nil {
				changes, since = routeChanges{isWhole: true, routes: map[PartitionID]Route{}}, 0
			}
			changes.zxid, changes.layout, isMixed = page.Zxid, page.Layout, false
		}
		changes.add(&page)
		isMixed, newestLayout = isMixed || page.Layout != changes.layout, max(newestLayout, page.Layout)
		switch {
		case page.Next != nil:
			after = fmt.Sprintf("&after=%d", *page.Next)
		case isMixed:
			after, since, floor = "", changes.zxid, newestLayout
		default:
			return changes, nil
		}
	}
}

func (c *routeChanges) add(page *mapPage) {
	c.zxid = min(c.zxid, page.Zxid)
	c.removed = append(c.removed, page.Removed...)
	for _, id := range page.Removed {
		delete(c.routes, id)
	}
	members := make(map[string]*RouteMember, len(page.Members))
	for _, member := range page.Members {
		members[member.ID] = &member
	}
	for _, p := range page.Partitions {
		route := Route{Partition: p.Partition, Keys: Keys{Name: p.Key.Name}}
		if hashes := p.Key.Range; hashes != nil {
			route.Keys = Keys{IsRange: true, First: hashes.First, Last: hashes.Last}
		}
		if p.Owner != nil && p.Owner.Lives {
			route.Owner = members[p.Owner.Member]
		}
		for _, replica := range p.Replicas {
			if member := members[replica.Member]; replica.Ready && replica.Lives && member != nil && member != route.Owner {
				route.Followers = append(route.Followers, *member)
			}
		}
		c.routes[p.Partition] = route
	}
}
