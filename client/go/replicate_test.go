package folkmoot

import (
	"context"
	"testing"
)

// ownerOfOne returns the owner of partition 0 with the token 9, in a map that needs two replicas.
func (m *mock) ownerOfOne(followers ...Follower) *Partition {
	o := m.idleOwner(duty{State: "own", Token: 9})
	held := newTenure(m.client.now, Guard{Token: 9}, deadlines{never, never})
	o.slots[0].held, o.slots[0].followers, o.minReplicas = &Partition{tenure: held, owner: o}, followers, 2
	return o.slots[0].held
}

// observe reads the state of an owner.
func observe[T any](p *Partition, read func(*Owner) T) T {
	p.owner.session.mu.Lock()
	defer p.owner.session.mu.Unlock()
	return read(p.owner)
}

// WithdrawUnchecked asks the cluster even if the partition's lease has ended.
func WithdrawUnchecked(p *Partition, follower Follower) error {
	shared := &sharedWithdrawal{promise: newPromise()}
	p.owner.session.mu.Lock()
	p.owner.withdrawals.unsent = map[withdrawal]*sharedWithdrawal{{p.ID, p.Token(), follower.Member, follower.Incarnation}: shared}
	p.owner.session.mu.Unlock()
	p.owner.sendWithdrawals()
	return shared.result.err.plain()
}

var followerB = Follower{Member: "b", Incarnation: 5}

func neverArrives(ctx context.Context, _ Follower) error {
	<-ctx.Done()
	return ctx.Err()
}

// The cluster also records the withdrawal of a follower that has gone, which an old list still has.
func TestAWithdrawnFollowerDoesNotCountAsAReadyReplica(t *testing.T) {
	m := newMock(t, 1)
	p := m.ownerOfOne(followerB)
	write := Async(func() (any, error) { return nil, p.Replicate(background, neverArrives, WithPatience(0)) })
	m.expect(1, `[{"partition":0,"token":9,"follower":"b","incarnation":5}]`).reply(200, `{"results":["recorded"]}`)
	observe(p, func(o *Owner) any { o.setFollowersLocked(o.slots[0], nil); return nil })
	_, err := write(t)
	Is(t, err, ErrTooFewReplicas)
}

func TestAWriteWaitsForTheListThatShowsItsWithdrawal(t *testing.T) {
	ready, copying := Follower{Member: "c", Incarnation: 6}, Follower{Member: "c", Incarnation: 6, Preparation: 11}
	for next, expected := range map[Follower]error{ready: nil, copying: ErrTooFewReplicas} {
		all := deliveries{{follower: followerB, isWithdrawn: true, stop: func() {}}, {follower: copying, hasWrite: true}}
		isDone, _ := all.verdict(0, Followers{List: []Follower{followerB, copying}, MinReplicas: 2})
		Equal(t, isDone, false)

		Equal(t, len(all.follow([]Follower{next})), 0)
		isDone, err := all.verdict(0, Followers{List: []Follower{next}, MinReplicas: 2})
		Equal(t, isDone, true)
		Is(t, err.plain(), expected)
	}
}

func TestAWriteKeepsWaitingWhileItsWithdrawalIsRefused(t *testing.T) {
	m := newMock(t, 1)
	p := m.ownerOfOne(followerB)
	p.owner.minReplicas = 1
	write := Async(func() (any, error) { return nil, p.Replicate(background, neverArrives, WithPatience(0)) })
	m.expect(1, "/withdraw").reply(409, refusal(ErrUpgradeNeeded, false, false))
	m.expect(2, "/withdraw").reply(200, `{"results":["not-owner"]}`)
	_, err := write(t)
	Is(t, err, ErrNotOwner)
}

func TestCallersShareOnlyAWithdrawalThatIsNotSentYet(t *testing.T) {
	m := newMock(t, 1)
	p := m.ownerOfOne(followerB)
	withdraw := func() (any, error) { return nil, p.Withdraw(background, followerB) }
	first := Async(withdraw)
	request := m.expect(1, "/withdraw")
	second, third := Async(withdraw), Async(withdraw)
	Eventually(t, "the later callers", func() bool {
		return observe(p, func(o *Owner) bool {
			shared := o.withdrawals.unsent[withdrawal{0, 9, "b", 5}]
			return shared != nil && shared.callers == 2
		})
	})
	request.reply(200, `{"results":["recorded"]}`)
	Must(first(t))
	m.expect(2, "/withdraw").reply(200, `{"results":["too-few-replicas"]}`)
	for _, later := range []func(*testing.T) (any, error){second, third} {
		_, err := later(t)
		Is(t, err, ErrTooFewReplicas)
	}
}

func TestATicketWaitsForTheListAndFitsOnlyItsPreparation(t *testing.T) {
	m := newMock(t, 1)
	m.holdsPauses.Store(true)
	p := m.ownerOfOne(followerB)
	admission := Async(func() (Follower, error) { return p.owner.AdmitCopy(background, 0, "9.11.5") })
	Eventually(t, "the wait", func() bool { return observe(p, func(o *Owner) bool { return o.admissible.waiting != nil }) })
	copying := Follower{Member: "b", Incarnation: 5, Preparation: 11}
	observe(p, func(o *Owner) any { o.setFollowersLocked(o.slots[0], []Follower{copying}); return nil })
	Equal(t, Must(admission(t)), copying)

	others := map[copyTicket]Code{{8, 11, 5}: ErrNotOwner, {10, 11, 5}: ErrNotOwner, {9, 10, 5}: ErrNoAnswer, {9, 11, 4}: ErrNoAnswer}
	for other, code := range others {
		_, _, err := p.owner.admit(0, other)
		Is(t, err.plain(), code)
	}
	for _, invalid := range []string{"", "9.11", "9.0.5", "9.11.5.1", "9.11.-5"} {
		_, err := p.owner.AdmitCopy(background, 0, invalid)
		Is(t, err, ErrBadArguments)
	}
}
