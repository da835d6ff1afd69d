package folkmoot

import (
	"context"
	"encoding/json"
	"strings"
)

// Election is a named election. It has one leader at a time, and the other candidates wait.
type Election struct{ recipe }

// Leader is the leader of an election.
type Leader struct {
	// ID and Data are the candidate's own, such as its name and its address.
	ID, Data string
	// Token is higher than those of all earlier leaders.
	Token Zxid
}

// NewElection returns a handle. The standard mount is [Elections].
func NewElection(s *Session, mount, name string) *Election {
	return &Election{newRecipe(s, mount, name)}
}

// Campaign waits until this candidate leads, or the context ends: see [Session.Hold]. Release the grant to
// resign. id and data have at most 16 KiB. It has the option [WithPriority].
func (e *Election) Campaign(ctx context.Context, id, data string, opts ...Option) (*Grant, error) {
	o, err := collect("Campaign", opts, "WithPriority")
	if err != nil {
		return nil, err
	}
	c := e.claim(object{"id": id, "data": data, "priority": o.priority})
	c.takesTurns = true
	return e.session.hold(ctx, c)
}

// Proclaim changes the data that the leader with this grant publishes. Its token and its guard stay valid.
func (e *Election) Proclaim(ctx context.Context, grant *Grant, data string) error {
	argument := object{"token": grant.receipt.Token, "guard": grant.receipt.Guard, "data": data}
	return e.session.Call(ctx, e.mount, "proclaim", argument, nil)
}

// Leader returns the current leader, or nil if nobody leads.
func (e *Election) Leader(ctx context.Context) (*Leader, error) {
	node, err := e.session.Get(ctx, e.path())
	if failure, ok := err.(*Error); ok && failure.Code == ErrNoNode {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return leaderIn(node.Data, node.Stat.Czxid), nil
}

// Observer follows the leaders of an election.
type Observer struct {
	feed
	leaders chan *Leader
}

// Leaders returns a channel with the current leader, and then each change. nil means that nobody leads.
// The channel is closed when the observer ends.
func (o *Observer) Leaders() <-chan *Leader { return o.leaders }

// Observe follows the election until the context or the session ends, or until Close. If the servers no
// longer have the changes since an interruption, it continues with the current leader.
func (e *Election) Observe(ctx context.Context) (*Observer, error) {
	o := &Observer{leaders: make(chan *Leader)}
	task := func(ctx context.Context) *Error {
		var token Zxid
		return e.session.mirror(ctx, e.path(), "", func(event Event) {
			var leader *Leader
			// If a leader resigns, the same transaction creates the node of the next one.
			for _, change := range event.Changes {
				if change.Stat != nil {
					token = change.Stat.Czxid
				} else if change.Kind != Set {
					token = event.Zxid
				}
				if leader = nil; change.Kind != Deleted {
					leader = leaderIn(change.Data, token)
				}
			}
			o.begun.raise()
			deliver(ctx, o.leaders, leader)
		})
	}
	if err := o.start(ctx, e.session, task, func() { close(o.leaders) }); err != nil {
		return nil, err
	}
	return o, nil
}

// path returns the leader's node, whose name the SDK escapes like this.
func (e *Election) path() string {
	name := e.name
	if strings.Contains(name, "/") {
		name = "#" + strings.NewReplacer("%", "%25", "~", "%7E", "/", "~").Replace(name)
	}
	return e.mount + "/leaders/" + name
}

// leaderIn returns nil if a later version of the plugin has published the leader in another format.
func leaderIn(data []byte, token Zxid) *Leader {
	var published struct{ ID, Data string }
	if json.Unmarshal(data, &published) != nil {
		return nil
	}
	return &Leader{published.ID, published.Data, token}
}
