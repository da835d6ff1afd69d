package folkmoot

import (
	"context"
	"time"

	"github.com/folkmoot/folkmoot/client/go/internal/polls"
)

// polling is the mechanism for clusters that lack the route /v1/session/sync. It leaves heartbeats, writes and waits
// to the package polls. Releases and members are ordinary writes, and each watch is a stream.
type polling struct {
	session *Session
	polls   *polls.Polls
}

func newPolling(s *Session, firstNumber uint64) *polling {
	c := s.client
	return &polling{s, polls.New(&pollsHost{session: s}, polls.Config{
		Ctx: s.ctx, Clock: pollsClock{c}, BeatNow: s.beatNow, Readers: s.readers,
		Timeout: s.timeout, RequestTimeout: c.config.RequestTimeout, Patience: writePatience, EventQuiet: c.eventQuiet,
		LearnsServers: c.config.LearnServers,
	}, firstNumber)}
}

func (p *polling) keepAlive(sent instant, every time.Duration) {
	p.session.spawn(p.polls.ProbeWhileListening)
	p.polls.KeepAlive(stopwatch{p.session.client, sent}, every)
}

func (p *polling) execute(w *write, deliver func(response)) {
	p.polls.Execute(polls.Write{
		Request: polls.Request{Method: w.method, Path: w.path, Body: w.body}, Caller: pollsCaller{p.session, w},
		Wanted: w.wanted, IsOwed: w.isOwed, IsOptional: w.isOptional, HasOutcome: w.hasOutcome, IsRecent: w.isRecent,
	}, func(result polls.Response) { deliver(responseFromPolls(result)) })
}

func (p *polling) hasWaits() bool { return p.session.waits.count() > 0 }

// noticeStream has nothing to do, because the probes look for streams.
func (p *polling) noticeStream() {}

// adopt has nothing to do, because the heartbeats name all Grants.
func (p *polling) adopt(*Grant) {}

func (p *polling) release(wanted context.Context, c claim, r receipt, with object, onReply func(response)) (failure, refusal *Error) {
	return p.session.releaseByCall(wanted, c, r, with, onReply)
}

func (p *polling) join(ctx context.Context, g *Group, id string, spec MemberSpec) (Zxid, *Error) {
	return g.joinByWrite(ctx, id, spec)
}

func (p *polling) own(o *Owner) {
	p.session.mu.Lock()
	defer p.session.mu.Unlock()
	// A stopped owner waits for its tasks, and takes no further one.
	if o.ctx.Err() == nil {
		o.spawnLocked(o.followMap)
	}
	p.session.beatNow.raise()
}

func (p *polling) leave(m *Member) *Error { return m.leaveByWrite() }

func (p *polling) watch(ctx context.Context, path string, o options, receive func(Event)) *Error {
	return p.session.streamWatch(ctx, path, o, receive)
}
