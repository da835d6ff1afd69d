package folkmoot

import "context"

// polls is the mechanism for clusters that lack the route /v1/session/sync. Heartbeats, writes, each wait and each
// watch are separate requests. It exists only for those clusters, so it gets no new features.
type polls struct {
	*Session
	// number is the next write's. A writer takes it out of the channel until its outcome is certain.
	number chan uint64
}

func newPolls(s *Session, firstNumber uint64) *polls {
	p := &polls{Session: s, number: make(chan uint64, 1)}
	p.number <- firstNumber
	return p
}

func (p *polls) hasWaits() bool { return !p.waits.isEmpty() }

// noticeStream has nothing to do, because the probes look for streams.
func (p *polls) noticeStream() {}

// adopt has nothing to do, because the heartbeats name all Grants.
func (p *polls) adopt(*Grant) {}

func (p *polls) release(wanted context.Context, c claim, r receipt, with object, onReply func(response)) (failure, refusal *Error) {
	return p.releaseByCall(wanted, c, r, with, onReply)
}

func (p *polls) join(ctx context.Context, g *Group, id string, spec MemberSpec) (Zxid, *Error) {
	return g.joinByWrite(ctx, id, spec)
}

func (p *polls) own(o *Owner) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// A stopped owner waits for its tasks, and takes no further one.
	if o.ctx.Err() == nil {
		o.spawnLocked(o.followMap)
	}
	p.beatNow.raise()
}

func (p *polls) leave(m *Member) *Error { return m.leaveByWrite() }

func (p *polls) watch(ctx context.Context, path string, o options, receive func(Event)) *Error {
	return p.streamWatch(ctx, path, o, receive)
}
