package folkmoot

import (
	"cmp"
	"context"
	"sync/atomic"
)

// Candidate describes a candidate for [Client.Lead].
type Candidate struct {
	// Mount and Name are those of the election. The default mount is [Elections].
	Mount, Name string
	// ID and Data are published while the candidate leads.
	ID, Data string
	// Priority is that of [WithPriority].
	Priority uint32
}

// Leadership is one term of a leader. Its grant's context also ends at a shutdown.
type Leadership struct {
	*Grant
	election *Election
	values   context.Context
}

// Session returns the session that holds the grant.
func (l *Leadership) Session() *Session { return l.session }

// Proclaim changes the published data for the rest of this term.
func (l *Leadership) Proclaim(ctx context.Context, data string) error {
	return l.election.Proclaim(ctx, l.Grant, data)
}

// Value implements [context.Context], with the values of the context of [Client.Lead].
func (l *Leadership) Value(key any) any {
	if own := l.Grant.Value(key); own != nil {
		return own
	}
	return l.values.Value(key)
}

// Lead calls work whenever the candidate leads. The work's context ends at jeopardy, at a loss or revocation,
// and at a shutdown. After the work has returned, Lead releases the grant. Work that outlasts the grant's lease is
// logged as an error: see [Config.ExitOnOverrun].
//
// After jeopardy, a loss or a revocation, Lead logs any error of the work, and campaigns again. Otherwise it treats
// the work's result and a shutdown as [Client.Run] does.
func (c *Client) Lead(ctx context.Context, candidate Candidate, work func(context.Context, *Leadership) error) error {
	overruns := c.newOverruns("Lead for the election %s", candidate.Name)
	return c.serve(ctx, func(ctx context.Context, s *Session) (repeats bool, _ error) {
		election := NewElection(s, cmp.Or(candidate.Mount, Elections), candidate.Name)
		grant, err := election.Campaign(ctx, candidate.ID, candidate.Data, WithPriority(candidate.Priority))
		if err != nil {
			return judge(ctx, s, err)
		}
		leadership := &Leadership{grant, election, ctx}
		loss, err := leadership.perform(ctx, overruns, work)
		if loss != nil {
			return c.continueAfterLoss(loss, err)
		}
		if repeats, result := judge(ctx, s, err); repeats || s.shutdown.hasBegun() {
			return repeats, result
		}
		// A refused write can show the work a loss before any heartbeat does. The release is then refused too.
		s.awaitChores()
		if refusal := grant.release.refusal.Load(); refusal != nil && refusal.Code == ErrNotHolder {
			return c.continueAfterLoss(refusal, err)
		}
		return false, err
	})
}

// perform calls the work, and starts the release. loss is the cause of the work's stop, unless that is the shutdown.
func (l *Leadership) perform(ctx context.Context, overruns *overruns, work func(context.Context, *Leadership) error) (loss, err error) {
	grant := l.Grant
	s := l.session
	// The close of the session waits for the release, and unlike Release, no longer than the lease.
	defer func() { grant.release.start(s, grant.giveUp(s.ctx, grant.claim.releaseWith)) }()
	var isShutDownFirst atomic.Bool
	defer context.AfterFunc(ctx, func() {
		isShutDownFirst.Store(grant.Err() == nil)
		grant.work.end(context.Cause(ctx))
	})()
	isExcused := func() bool {
		hasResigned := context.Cause(grant.lease) == errReleased
		return hasResigned || s.isClosedByProgram.Load()
	}
	defer overruns.watch(grant.work, grant.lease, isExcused)()
	if grant.Err() == nil && ctx.Err() == nil {
		err = work(l, l)
	}
	switch cause := context.Cause(grant); {
	case isShutDownFirst.Load():
		return nil, err
	case cause == errClosed:
		// The program has closed the session or the client, which is no loss.
		return nil, cmp.Or(err, cause)
	case cause != nil && cause != errReleased:
		return cause, err
	case cause == errReleased && err == context.Canceled:
		// The work has resigned, and returns the error of its own context.
		return nil, nil
	}
	return nil, err
}
