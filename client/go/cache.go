package folkmoot

import (
	"context"
	"maps"
	"sync"
	"time"
)

// cacheClosePatience limits the wait of [Cache.Close] during an outage.
const cacheClosePatience = time.Second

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

// Cache is a local copy of a node and everything below it. It resumes by itself after outages, compactions
// and the ends of its sessions, and keeps its last state meanwhile.
type Cache struct {
	path    string
	cancel  context.CancelFunc
	changed signal
	done    chan struct{}

	mu   sync.RWMutex
	view CacheView
	// source is the watch that has delivered the view. Its age continues to grow after its end.
	source *Watch
	err    error
}

// Cache starts a cache of a subtree, which need not exist, and waits for its first state. The context
// limits only that wait. The cache has a session of its own, and lasts until it or the client is closed.
func (c *Client) Cache(ctx context.Context, path string) (*Cache, error) {
	running, cancel := context.WithCancel(context.Background())
	cache := &Cache{path: path, cancel: cancel, changed: newSignal(), done: make(chan struct{})}
	go func() {
		err := c.Run(running, cache.follow)
		cache.mu.Lock()
		defer cache.mu.Unlock()
		cache.err = err
		close(cache.changed)
		close(cache.done)
	}()
	select {
	case _, hasBegun := <-cache.changed:
		if !hasBegun {
			return nil, cache.Err()
		}
		return cache, nil
	case <-ctx.Done():
		cancel()
		return nil, gaveUp(reasonOf(ctx), false, nil)
	}
}

func (c *Cache) follow(ctx context.Context, session *Session) error {
	watch, err := session.Watch(ctx, c.path, WithRecursive(), WithData(), WithSnapshot())
	if err != nil {
		return err
	}
	for event := range watch.Events() {
		c.apply(watch, event)
	}
	return watch.Err()
}

func (c *Cache) apply(source *Watch, event Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if event.IsSnapshot {
		c.source, c.view.Nodes = source, make(map[string]CachedNode, len(event.Changes))
	}
	for _, change := range event.Changes {
		if change.Kind == Deleted {
			delete(c.view.Nodes, change.Path)
		} else {
			c.view.Nodes[change.Path] = CachedNode{change.Data, change.Version}
		}
	}
	c.view.Zxid = event.Zxid
	c.changed.raise()
}

// Get returns the node with this full path, without asking the cluster.
func (c *Cache) Get(path string) (node CachedNode, exists bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	node, exists = c.view.Nodes[path]
	return node, exists
}

// View returns a copy of all nodes.
func (c *Cache) View() CacheView {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return CacheView{c.view.Zxid, maps.Clone(c.view.Nodes)}
}

// Age returns 0 while the copy follows the cluster, and otherwise the time since it was last certainly
// current, as [Watch.Age] does.
func (c *Cache) Age() time.Duration {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.source.Age()
}

// Changed returns a channel that has a value if the copy has changed or was read again, since the last one
// was received. It is closed when the copy gets no more updates: then check Err.
func (c *Cache) Changed() <-chan struct{} { return c.changed }

// Err returns the error that has ended the updates, such as [ErrAccessDenied]. Close causes none.
func (c *Cache) Err() error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.err
}

// Close ends the updates. If closing the session takes over a second, that continues in the background.
func (c *Cache) Close() {
	c.cancel()
	select {
	case <-c.done:
	case <-time.After(cacheClosePatience):
	}
}
