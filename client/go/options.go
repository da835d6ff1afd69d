package folkmoot

import (
	"slices"
	"time"
)

// Guard is a condition for a write: it takes effect only while the node at Path is the one that the
// transaction Token has created. So a former holder of a grant cannot write, however long it was paused.
type Guard struct {
	Path  string `json:"path"`
	Token Zxid   `json:"token"`
}

// Option modifies a request. Each function lists its options, and refuses others with [ErrBadArguments].
type Option struct {
	name  string
	apply func(*options)
}

type options struct {
	version               *uint64
	ttl                   *time.Duration
	removeTTL             bool
	guards                []Guard
	ephemeral, sequential bool
	stale, parents        bool
	operation             string
	scope                 string
	data, snapshot        bool
	// isCopy is true for the watch of a local copy, which accepts further snapshots, and changes within one.
	isCopy                bool
	from                  *Zxid
	prefix, startAfter    string
	limit                 *int
	omitsData             bool
	isShared, isImmediate bool
	priority              uint32
	delay, timeout        time.Duration
	patience              time.Duration
}

// WithVersion requires that the node has this version.
func WithVersion(version uint64) Option {
	return Option{"WithVersion", func(o *options) { o.version = &version }}
}

// WithGuard requires that a guard holds. A request can have 16 guards.
func WithGuard(guard Guard) Option {
	return Option{"WithGuard", func(o *options) { o.guards = append(o.guards, guard) }}
}

// WithEphemeral creates a node that ends with the session.
func WithEphemeral() Option { return Option{"WithEphemeral", func(o *options) { o.ephemeral = true }} }

// WithSequential appends an increasing number of 20 digits to the path of a new node.
func WithSequential() Option {
	return Option{"WithSequential", func(o *options) { o.sequential = true }}
}

// WithParents creates the missing parents of a new node, with empty values. A put does that in its own
// transaction, and [Session.Create] beforehand, one at a time.
func WithParents() Option { return Option{"WithParents", func(o *options) { o.parents = true }} }

// WithTTL gives a node a time to live, in whole milliseconds. The cluster deletes the node once it has no
// children, and its value was not set for this time.
func WithTTL(ttl time.Duration) Option { return Option{"WithTTL", func(o *options) { o.ttl = &ttl }} }

// WithoutTTL removes the time to live of a node, which a set otherwise starts again.
func WithoutTTL() Option { return Option{"WithoutTTL", func(o *options) { o.removeTTL = true }} }

// WithStale reads one server's own state. That is quicker, but can miss writes, even the session's own.
func WithStale() Option { return Option{"WithStale", func(o *options) { o.stale = true }} }

// WithChildren watches or reads only a node and its children.
func WithChildren() Option { return Option{"WithChildren", func(o *options) { o.scope = "children" }} }

// WithRecursive watches or deletes a node and everything below it.
func WithRecursive() Option {
	return Option{"WithRecursive", func(o *options) { o.scope = "recursive" }}
}

// WithData includes the values in the events of a watch.
func WithData() Option { return Option{"WithData", func(o *options) { o.data = true }} }

// WithoutData leaves the values out of [Session.GetTree]. The stats still have their lengths.
func WithoutData() Option { return Option{"WithoutData", func(o *options) { o.omitsData = true }} }

// WithPrefix reads only the children whose names begin with prefix, and the nodes below them. Unless the
// prefix is empty, the top node is left out.
func WithPrefix(prefix string) Option {
	return Option{"WithPrefix", func(o *options) { o.prefix = prefix }}
}

// WithLimit reads at most this many nodes. The top node counts too, and 0 reads none.
func WithLimit(limit int) Option { return Option{"WithLimit", func(o *options) { o.limit = &limit }} }

// WithStartAfter leaves out the nodes up to this path, unless it is empty. Pass the last path of a truncated
// result to continue it, as of a later transaction.
func WithStartAfter(path string) Option {
	return Option{"WithStartAfter", func(o *options) { o.startAfter = path }}
}

// WithSnapshot begins a watch with an event that has all existing nodes.
func WithSnapshot() Option { return Option{"WithSnapshot", func(o *options) { o.snapshot = true }} }

// WithAfter begins a watch with the changes after an earlier transaction.
func WithAfter(zxid Zxid) Option { return Option{"WithAfter", func(o *options) { o.from = &zxid }} }

// WithPriority serves a candidate or an item before those with a lower priority. The default is 0.
func WithPriority(priority uint32) Option {
	return Option{"WithPriority", func(o *options) { o.priority = priority }}
}

// WithShared shares a lock with others, but not with an exclusive holder.
func WithShared() Option { return Option{"WithShared", func(o *options) { o.isShared = true }} }

// WithoutWaiting fails with [ErrHeld] if a lock is held, or if others wait for it.
func WithoutWaiting() Option {
	return Option{"WithoutWaiting", func(o *options) { o.isImmediate = true }}
}

// WithOperation requests a grant with another operation than `acquire`.
func WithOperation(name string) Option {
	return Option{"WithOperation", func(o *options) { o.operation = name }}
}

// WithDelay keeps an item of a queue from being delivered for some time.
func WithDelay(delay time.Duration) Option {
	return Option{"WithDelay", func(o *options) { o.delay = max(delay, 0) }}
}

// WithAckTimeout sets the time after which a taken item is delivered again, in place of the mount's.
func WithAckTimeout(timeout time.Duration) Option {
	return Option{"WithAckTimeout", func(o *options) { o.timeout = max(timeout, time.Millisecond) }}
}

// WithPatience sets the time after which [Partition.Replicate] withdraws a follower that does not have the write.
func WithPatience(patience time.Duration) Option {
	return Option{"WithPatience", func(o *options) { o.patience = max(patience, time.Millisecond) }}
}

// collect refuses an option that does not apply, because a condition must never be ignored.
func collect(function string, given []Option, allowed ...string) (options, *Error) {
	var all options
	for _, option := range given {
		if !slices.Contains(allowed, option.name) {
			return all, ErrBadArguments.because("%s has no option %q: use %v", function, option.name, allowed)
		}
		option.apply(&all)
	}
	return all, nil
}
