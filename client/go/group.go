package folkmoot

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"
)

// Group is a named set of processes. Each is a member until it leaves, or its session ends.
type Group struct {
	session *Session
	name    string
}

// MemberSpec is what a member publishes about itself.
type MemberSpec struct {
	// Address is where the member serves, in a format of your choice.
	Address string `json:"address"`
	// Zone is the location, such as "zone/rack", for the placement of partitions.
	Zone string `json:"zone"`
	// Capacity limits the member's partitions, in each dimension of their weights.
	Capacity []uint64          `json:"capacity,omitempty"`
	Meta     map[string]string `json:"meta,omitempty"`
}

// MemberInfo is a member as the cluster records it.
type MemberInfo struct {
	ID string
	// State is "alive", "suspect", "draining" or "gone", and Why the reason for its last change.
	State, Why string
	// Incarnation and Session are 0, and Spec is nil, if the member has gone.
	Incarnation Zxid
	Session     uint64
	Spec        *MemberSpec
	Healthy     bool
	Draining    bool
}

// IsAvailable reports whether the member can get new work.
func (m MemberInfo) IsAvailable() bool { return m.State == "alive" && m.Healthy }

type membership struct {
	Group  string `json:"group"`
	Member string `json:"member"`
}

// Member is this process as a member of a group.
type Member struct {
	group       *Group
	id          string
	incarnation Zxid
	leave       errand
	// The session's mutex protects these.
	owner   *Owner
	hasLeft bool
}

// NewGroup returns a handle. The first member creates the group.
func NewGroup(s *Session, name string) *Group { return &Group{s, name} }

// checkName is the cluster's own check, because other names could change the meaning of a URL.
func checkName(names ...string) *Error {
	isForbidden := func(r rune) bool {
		return !('a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || strings.ContainsRune("-_.:", r))
	}
	for _, name := range names {
		if name == "" || name == "." || name == ".." || strings.ContainsFunc(name, isForbidden) {
			return ErrBadMember.because("invalid name %q: use letters, digits, '-', '_', '.' and ':'", name)
		}
	}
	return nil
}

func (g *Group) nodePath() string             { return "/folkmoot/groups/" + g.name }
func (g *Group) livePath(id string) string    { return g.nodePath() + "/live/" + id }
func (g *Group) route() string                { return "/v1/groups/" + g.name }
func (g *Group) memberRoute(id string) string { return g.route() + "/members/" + id }

// Join makes the session a member. It fails with [ErrMemberInUse] while another session has the id. If
// this session has it, Join replaces the spec, and returns the same member.
func (g *Group) Join(ctx context.Context, id string, spec MemberSpec) (*Member, error) {
	if err := checkName(g.name, id); err != nil {
		return nil, err
	}
	s := g.session
	incarnation, err := s.mechanism.join(ctx, g, id, spec)
	if err != nil {
		return nil, err
	}
	member := &Member{group: g, id: id, incarnation: incarnation}
	s.mu.Lock()
	defer s.mu.Unlock()
	key := membership{g.name, id}
	if known := s.members[key]; known != nil && known.incarnation >= member.incarnation {
		return known, nil
	}
	s.members[key] = member
	return member, nil
}

// joinByWrite is [mechanism.join] with an ordinary write.
func (g *Group) joinByWrite(ctx context.Context, id string, spec MemberSpec) (Zxid, *Error) {
	s := g.session
	var joined struct{ Zxid Zxid }
	if err := s.write(ctx, newRequest("PUT", g.memberRoute(id), spec), nil).decode(&joined); err != nil {
		return 0, err
	}
	// If the session had joined before, even in an abandoned call, the member keeps its incarnation.
	live, err := s.Exists(ctx, g.livePath(id))
	if failure, ok := err.(*Error); ok && failure.Code != ErrAccessDenied {
		return 0, failure.unknown()
	}
	if live != nil && live.EphemeralOwner == s.id {
		return min(live.Czxid, joined.Zxid), nil
	}
	return joined.Zxid, nil
}

// Drain moves a member's partitions away, and assigns no new ones, even after its restart.
func (g *Group) Drain(ctx context.Context, id string) error {
	return g.post(ctx, id, "/drain", object{"drain": true})
}

// Undrain lets a drained member get partitions again.
func (g *Group) Undrain(ctx context.Context, id string) error {
	return g.post(ctx, id, "/drain", object{"drain": false})
}

func (g *Group) post(ctx context.Context, id, end string, body object) error {
	if err := checkName(g.name, id); err != nil {
		return err
	}
	return g.session.write(ctx, newRequest("POST", g.memberRoute(id)+end, body), nil).err.plain()
}

// ID returns the member's id.
func (m *Member) ID() string { return m.id }

// Incarnation returns the zxid of the join, which can serve as a fencing token.
func (m *Member) Incarnation() Zxid { return m.incarnation }

// Guard returns a guard that holds while this incarnation lives.
func (m *Member) Guard() Guard { return Guard{m.group.livePath(m.id), m.incarnation} }

// ReportHealth reports whether the member can do its work. An unhealthy one gets no new work.
func (m *Member) ReportHealth(ctx context.Context, healthy bool) error {
	return m.group.post(ctx, m.id, "/health", object{"healthy": healthy})
}

// AnnounceRestart lets the member's partitions wait for this time after its session ends. ReportHealth
// cancels that.
func (m *Member) AnnounceRestart(ctx context.Context, delay time.Duration) error {
	return m.group.post(ctx, m.id, "/health", object{"healthy": true, "restart_delay_ms": delay.Milliseconds()})
}

// Leave ends the contexts of the member's partitions, waits until their handlers have returned or their
// leases have ended, and leaves the group. Other members then get the partitions immediately. The context
// limits only the wait for all this.
func (m *Member) Leave(ctx context.Context) error {
	s := m.group.session
	s.mu.Lock()
	m.hasLeft = true
	// Only Serve delays the leave, so the other handlers can call this.
	var leases []<-chan struct{}
	if m.owner != nil {
		for _, partition := range m.owner.stopLocked(errLeft) {
			leases = append(leases, partition.lease.Done())
		}
	}
	s.mu.Unlock()
	defer s.chores.begin()()
	if len(leases) == 0 {
		return m.leave.run(ctx, s, m.sendLeave).plain()
	}
	m.leave.start(s, func() *Error {
		s.awaitWork(leases...)
		// If reads waited for the leave any earlier, they would block the handlers.
		s.unsettled.add(m.leave.replied)
		return m.sendLeave()
	})
	ctx, cancel := context.WithTimeout(ctx, s.client.config.RequestTimeout)
	defer cancel()
	// The time of the handlers is no part of the ending step.
	for _, lease := range leases {
		select {
		case <-lease:
		case <-ctx.Done():
		}
	}
	step, done := s.endingStep(ctx)
	defer done()
	return m.leave.wait(step).plain()
}

func (m *Member) sendLeave() *Error {
	s, key := m.group.session, membership{m.group.name, m.id}
	s.mu.Lock()
	isReplaced := s.members[key] != m
	s.mu.Unlock()
	// The request would remove the later incarnation, whose handlers still run.
	if isReplaced {
		return nil
	}
	err := s.mechanism.leave(m)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && s.members[key] == m {
		delete(s.members, key)
	}
	return err
}

// leaveByWrite is [mechanism.leave] with an ordinary write.
func (m *Member) leaveByWrite() *Error {
	s := m.group.session
	return s.insist(s.ctx, request{method: "DELETE", path: m.group.memberRoute(m.id), onReply: m.leave.onReply}).err
}

var errLeft = ErrMemberLeft.because("the member has left its group: join again")

// Members returns all members as of one transaction, ordered by id. That includes those that have gone.
func (g *Group) Members(ctx context.Context) ([]MemberInfo, error) {
	discovery, err := g.Discover(ctx)
	if err != nil {
		return nil, err
	}
	discovery.Close()
	return discovery.Members(), nil
}

// Discovery is a local copy of a group. While the cluster is unreachable, it keeps its last state.
type Discovery struct {
	replica
	records map[string]MemberInfo
	specs   map[string]*MemberSpec
}

// Discover keeps a copy of the group until the context or the session ends, or until Close.
func (g *Group) Discover(ctx context.Context) (*Discovery, error) {
	return g.discover(ctx, g.session.client)
}

// Discover keeps a copy of a group across the client's sessions, as [Client.Cache] does for nodes.
func (c *Client) Discover(ctx context.Context, group string) (*Discovery, error) {
	return NewGroup(nil, group).discover(ctx, c)
}

func (g *Group) discover(ctx context.Context, c *Client) (*Discovery, error) {
	if err := checkName(g.name); err != nil {
		return nil, err
	}
	d := &Discovery{}
	update := func(ctx context.Context, s *Session) *Error {
		return s.mirror(ctx, g.nodePath(), "recursive", func(event Event) { d.apply(g.nodePath(), event) })
	}
	if err := d.open(ctx, c, g.session, "group "+g.name, update); err != nil {
		return nil, err
	}
	return d, nil
}

func (d *Discovery) apply(root string, event Event) {
	d.mu.Lock()
	defer d.mu.Unlock()
	isChanged := event.IsSnapshot
	if event.IsSnapshot {
		d.records, d.specs = map[string]MemberInfo{}, map[string]*MemberSpec{}
	}
	for _, change := range event.Changes {
		if id, ok := strings.CutPrefix(change.Path, root+"/members/"); ok {
			put(d.records, id, change)
		} else if id, ok := strings.CutPrefix(change.Path, root+"/live/"); ok {
			put(d.specs, id, change)
		} else {
			continue
		}
		isChanged = true
	}
	d.updatedLocked(event.Zxid, isChanged)
}

// put counts an unreadable value as deleted, because a later release can use another format.
func put[T any](values map[string]T, id string, change Change) {
	var value T
	if change.Kind != Deleted && json.Unmarshal(change.Data, &value) == nil {
		values[id] = value
	} else {
		delete(values, id)
	}
}

// Members returns the copy, like [Group.Members]. It does not ask the cluster. Do not modify the specs.
func (d *Discovery) Members() []MemberInfo {
	d.mu.RLock()
	defer d.mu.RUnlock()
	members := make([]MemberInfo, 0, len(d.records))
	for _, id := range slices.Sorted(maps.Keys(d.records)) {
		member := d.records[id]
		member.ID, member.Spec = id, d.specs[id]
		members = append(members, member)
	}
	return members
}
