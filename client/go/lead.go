package folkmoot

import (
	"cmp"
	"context"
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
// and with ctx. After the work has returned, Lead releases the grant, and campaigns again.
//
// It returns nil after ctx has ended, or if the work is done without having been stopped. It treats errors as
// [Client.Run] does.
func (c *Client) Lead(ctx context.Context, candidate Candidate, work func(context.Context, *Leadership) error) error {
	ctx, finish := context.WithCancel(ctx)
	defer finish()
	return c.Run(ctx, func(ctx context.Context, s *Session) error {
		election := NewElection(s, cmp.Or(candidate.Mount, Elections), candidate.Name)
		grant, err := election.Campaign(ctx, candidate.ID, candidate.Data, WithPriority(candidate.Priority))
		if err != nil {
			return err
		}
		// The close of the session waits for the release, and unlike Release, no longer than the lease.
		defer func() { grant.release.start(s, grant.giveUp(s.ctx, grant.claim.releaseWith)) }()
		stop := context.AfterFunc(ctx, func() { grant.work.end(context.Cause(ctx)) })
		defer stop()
		if grant.Err() == nil && ctx.Err() == nil {
			leadership := &Leadership{grant, election, ctx}
			if err := work(leadership, leadership); err != nil && (err != context.Canceled || grant.Err() == nil) {
				return err
			}
		}
		if cause := context.Cause(grant); cause != nil && cause != errReleased {
			return cause
		}
		finish()
		return nil
	})
}
