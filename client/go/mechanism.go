package folkmoot

import (
	"context"
	"time"
)

// mechanism is the way in which a session keeps its lease, and does all that depends on the session. The opening
// chooses it once, because a session's writes of both kinds would share their numbers.
type mechanism interface {
	// keepAlive extends the lease until the session ends. The opening was sent at the given time, and has asked for
	// the next request after the time every.
	keepAlive(sent instant, every time.Duration)
	// execute passes the reply to deliver, or the result of the wait if the call waits.
	execute(w *write, deliver func(response))
	// hasWaits reports whether any call waits in the cluster.
	hasWaits() bool
	// noticeStream is called when the session opens server-sent events, which rely on it to leave a silent server.
	noticeStream()
	// adopt lets a new Grant follow the fate of its grant, which the cluster can have revoked or ended already.
	adopt(g *Grant)
	// release gives a grant back once. If the recipe refuses the outcome in with, it does so without that, and returns
	// the refusal too. The context only cancels a wait. onReply can be nil.
	release(wanted context.Context, c claim, r receipt, with object, onReply func(response)) (failure, refusal *Error)
	// join makes the session a member, or replaces the spec. It returns the incarnation.
	join(ctx context.Context, g *Group, id string, spec MemberSpec) (Zxid, *Error)
	// own passes the partitions of its member to an owner, until that stops.
	own(o *Owner)
	leave(m *Member) *Error
	// watch passes on each event until the context ends. An event without changes reports progress.
	watch(ctx context.Context, path string, o options, receive func(Event)) *Error
}
