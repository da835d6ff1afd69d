package folkmoot

import (
	"context"
	"maps"
)

// CachedNode is a node in a [Cache]. Do not modify its Data.
type CachedNode struct {
	Data    []byte
	Version uint64
}

// CacheView has all nodes of a [Cache] by their full paths, as of one transaction.
type CacheView struct {
	Zxid  Zxid
	Nodes map[string]CachedNode
}

// Cache is a local copy of a node and everything below it.
type Cache struct {
	replica
	nodes map[string]CachedNode
}

// Cache starts a cache of a subtree, which need not exist, and waits for its first state. The context
// limits only that wait. The cache uses [Client.Session], and lasts until it or the client is closed. It logs
// each later outage or refusal, and tries again. Meanwhile, it keeps its last state, and its Age grows.
func (c *Client) Cache(ctx context.Context, path string) (*Cache, error) {
	cache := &Cache{}
	update := func(ctx context.Context, s *Session) *Error { return s.mirror(ctx, path, "recursive", cache.apply) }
	if err := cache.open(ctx, c, nil, path, update); err != nil {
		return nil, err
	}
	return cache, nil
}

func (c *Cache) apply(event Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if event.IsSnapshot {
		c.nodes = make(map[string]CachedNode, len(event.Changes))
	}
	for _, change := range event.Changes {
		if change.Kind == Deleted {
			delete(c.nodes, change.Path)
		} else {
			c.nodes[change.Path] = CachedNode{change.Data, change.Version}
		}
	}
	c.updatedLocked(event.Zxid, true)
}

// Get returns the node with this full path, without asking the cluster.
func (c *Cache) Get(path string) (node CachedNode, exists bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	node, exists = c.nodes[path]
	return node, exists
}

// View returns a copy of all nodes.
func (c *Cache) View() CacheView {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return CacheView{c.zxid, maps.Clone(c.nodes)}
}
