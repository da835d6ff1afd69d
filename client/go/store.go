package folkmoot

import "context"

// DataState is the state of a member's own data for a partition. A later release can add values.
type DataState string

const (
	// DataEmpty means that the replica was never ready. Any data is left from an earlier replica or attempt.
	DataEmpty DataState = "empty"
	// DataBehind means that the replica can have missed writes.
	DataBehind DataState = "behind"
	// DataCurrent means that the replica has the data of the last owner.
	DataCurrent DataState = "current"
)

// Preparation is the starting point of a call of Prepare: copy from the source, or else open your own data.
type Preparation struct {
	Data DataState
	// Source is nil if the partition has no owner.
	Source *Source
	// Ticket is empty without a source. Send it with each request for the copy, for [Owner.AdmitCopy].
	Ticket string
	// Literals must name their fields, so that a later release can add some.
	_ struct{}
}

// Source is the owner from which a replica copies.
type Source struct {
	Member, Address string
	// Token is the owner's fencing token.
	Token Zxid
	_     struct{}
}

type listedPreparation struct {
	Data          DataState
	SourceMember  string `json:"source_member"`
	SourceAddress string `json:"source_address"`
	SourceToken   Zxid   `json:"source_token"`
}

func (l listedReplica) preparation(incarnation Zxid) Preparation {
	if l.SourceMember == "" {
		return Preparation{Data: l.Data}
	}
	source := &Source{Member: l.SourceMember, Address: l.SourceAddress, Token: l.SourceToken}
	return Preparation{Data: l.Data, Source: source, Ticket: copyTicket{source.Token, l.Move, incarnation}.String()}
}

func (p Preparation) sourceToken() Zxid {
	if p.Source == nil {
		return 0
	}
	return p.Source.Token
}

// followSource ends a running Prepare that has read another source, so that it runs again. The list of an
// older server has no sources, and ends nothing.
func (s *slot) followSource() {
	if s.sourceInUse != nil && s.preparation.Data != "" && *s.sourceInUse != s.preparation.sourceToken() {
		s.sourceInUse = nil
		s.stopPrepare()
	}
}

type preparationKey struct{}

// withPreparation returns the context for an attempt of Prepare.
func (o *Owner) withPreparation(ctx context.Context, s *slot) context.Context {
	o.session.mu.Lock()
	defer o.session.mu.Unlock()
	preparation, token := s.preparation, s.preparation.sourceToken()
	s.sourceInUse = nil
	return context.WithValue(ctx, preparationKey{}, func() Preparation {
		o.session.mu.Lock()
		defer o.session.mu.Unlock()
		if ctx.Err() == nil {
			s.sourceInUse = &token
			s.followSource()
		}
		return preparation
	})
}

// PreparationFrom returns the preparation in the context of Prepare, as of the beginning of that call. It
// returns false for other contexts, and at a server before 0.1.2. An owner can exist in that case.
//
// After this call, the context ends if the source changes, and Prepare runs again.
func PreparationFrom(ctx context.Context) (Preparation, bool) {
	var preparation Preparation
	if read, ok := ctx.Value(preparationKey{}).(func() Preparation); ok {
		preparation = read()
	}
	return preparation, preparation.Data != ""
}

// OwnReplicas is [Member.Own] for a member whose data outlasts its process. Once the group has a map, it calls
// started with all replicas under the member's id, also those of former incarnations. The member can delete
// the data of all other keys. Compare keys, not ids: ranges can have been split or merged meanwhile.
//
// started runs at most once, and returns before any function of the handler runs. OwnReplicas does not wait
// for it. Each of these replicas gets Drop, Split or Merge when it ends.
//
// The context of started ends with the membership or the session. Stop deleting then, because the data can
// belong to the member's next incarnation.
//
// A server before 0.1.2 cannot list all replicas. If the first map comes from one, started never runs.
func (m *Member) OwnReplicas(ctx context.Context, handler Handler, started func(ctx context.Context, replicas map[PartitionID]Keys)) (*Owner, error) {
	return m.own(ctx, handler, started)
}

// idle is the duty for a replica that still carries a former incarnation.
var idle = duty{State: "idle"}

// startup is the state of the function started.
type startup struct {
	// started is nil after the first list with a map.
	started func(context.Context, map[PartitionID]Keys)
	// hasStarted is nil unless the function was called, and is closed when it has returned.
	hasStarted chan struct{}
}

// startLocked calls started if that is due. The first change with a map has all replicas, even as a difference.
func (o *Owner) startLocked(change assignment) {
	started := o.started
	if started == nil || change.Layout == 0 {
		return
	}
	// A later call would delete data beside the handler's work.
	o.started = nil
	if change.lacksIdle {
		o.session.client.warn("the server cannot list all replicas, so unused data stays: upgrade it", "member", o.member.id)
		return
	}
	replicas, done := make(map[PartitionID]Keys, len(change.Changed)), make(chan struct{})
	for _, listed := range change.Changed {
		replicas[listed.Partition] = listed.keys()
	}
	o.hasStarted = done
	o.spawnLocked(func() { started(o.ctx, replicas); close(done) })
}
