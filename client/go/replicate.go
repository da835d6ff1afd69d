package folkmoot

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/folkmoot/folkmoot/client/go/internal/retry"
)

const (
	// followerPatience is the default of [WithPatience].
	followerPatience = 2 * time.Second
	// resendPause is the longest pause before a failed send is repeated.
	resendPause = 200 * time.Millisecond
)

// Replicate passes a write to all followers. Apply the write to your own disk first, and acknowledge it only if
// Replicate returns nil. After an error, the write can survive or be lost.
//
// It calls send for all followers at the same time, also for those that join meanwhile. send must return nil only when
// that incarnation of the follower has the write. After an error it is called again, so a follower can get a write twice.
// Its context ends when the follower is no longer needed. Replicate does not wait for it to return then.
//
// A follower that does not have the write after 2 s is withdrawn, as with [Partition.Withdraw]. The option
// [WithPatience] sets that time.
//
// It fails with [ErrTooFewReplicas] if fewer ready replicas have the write than the map requires, and otherwise like
// [Partition.Followers]. It continues after the partition's context has ended, for as long as its Lease and ctx last.
func (p *Partition) Replicate(ctx context.Context, send func(ctx context.Context, follower Follower) error, options ...Option) error {
	chosen, err := collect("Replicate", options, "WithPatience")
	if err != nil {
		return err
	}
	// This ends all deliveries.
	sending, cancel := context.WithCancel(ctx)
	defer cancel()
	r := replication{partition: p, send: send, patience: cmp.Or(chosen.patience, followerPatience), results: make(chan deliveryResult)}
	for {
		// The write is judged by a list and a lease from after the last result.
		followers, changed, err := p.watchFollowers()
		if err != nil {
			return err
		}
		for _, added := range r.deliveries.follow(followers.List) {
			r.begin(sending, added)
		}
		if isDone, err := r.deliveries.verdict(p.ID, followers); isDone {
			return err.plain()
		}
		select {
		case result := <-r.results:
			result.record()
		case <-changed:
		case <-p.lease.Done():
		case <-ctx.Done():
			if p.lease.Err() == nil {
				return ErrOutcomeUnknown.because("the write may not have reached all followers: %w", reasonOf(ctx)).unknown()
			}
		}
	}
}

// delivery is the progress of one write at one follower.
type delivery struct {
	follower Follower
	// At most one of these three is set.
	hasWrite, isWithdrawn bool
	refusal               *Error
	stop                  func()
}

func (d *delivery) isOver() bool { return d.hasWrite || d.isWithdrawn || d.refusal != nil }

// isFor reports whether a listed follower continues this delivery. A new preparation needs the write again.
func (d *delivery) isFor(listed Follower) bool {
	isSameCopy := !listed.IsCopying() || listed.Preparation == d.follower.Preparation
	return listed.Member == d.follower.Member && listed.Incarnation == d.follower.Incarnation && isSameCopy
}

// deliveryResult is the success of a send, or the cluster's decision on a withdrawal.
type deliveryResult struct {
	to      *delivery
	isSent  bool
	refusal *Error
}

func (r deliveryResult) record() {
	if d := r.to; !d.isOver() {
		d.hasWrite, d.isWithdrawn, d.refusal = r.isSent, !r.isSent && r.refusal == nil, r.refusal
		d.stop()
	}
}

// deliveries has one entry for each follower of the last list, in its order.
type deliveries []*delivery

// follow stops the deliveries that a list no longer needs, and returns those that must begin.
func (all *deliveries) follow(list []Follower) (added []*delivery) {
	next := make(deliveries, len(list))
	for i, listed := range list {
		if place := slices.IndexFunc(*all, func(d *delivery) bool { return d.isFor(listed) }); place >= 0 {
			next[i] = (*all)[place]
		} else {
			next[i] = &delivery{follower: listed}
			added = append(added, next[i])
		}
	}
	for _, former := range *all {
		if !slices.Contains(next, former) {
			former.stop()
		}
	}
	*all = next
	return added
}

// verdict decides whether the write may be acknowledged (rule R89). The deliveries must follow this list.
func (all deliveries) verdict(id PartitionID, followers Followers) (isDone bool, _ *Error) {
	isDone = true
	// The list can still have a withdrawn follower, which must not count as a ready replica.
	reached := Followers{MinReplicas: followers.MinReplicas}
	for i, d := range all {
		switch {
		case d.refusal != nil:
			return true, d.refusal
		case d.hasWrite:
			reached.List = append(reached.List, followers.List[i])
		case !d.isWithdrawn:
			isDone = false
		}
	}
	if isDone && !reached.AreEnough() {
		// A list that still has a withdrawn follower can also lack the readiness of another one.
		if followers.AreEnough() {
			return false, nil
		}
		return true, tooFewReplicas("partition %d has fewer than %d ready replicas", id, followers.MinReplicas)
	}
	return isDone, nil
}

// replication is one call of Replicate.
type replication struct {
	partition  *Partition
	send       func(context.Context, Follower) error
	patience   time.Duration
	deliveries deliveries
	results    chan deliveryResult
}

func (r *replication) begin(ctx context.Context, d *delivery) {
	ctx, d.stop = context.WithCancel(ctx)
	late := time.AfterFunc(r.patience, func() { r.keepWithdrawing(ctx, d) })
	context.AfterFunc(ctx, func() { late.Stop() })
	go r.keepSending(ctx, d)
}

func (r *replication) keepSending(ctx context.Context, d *delivery) {
	var pause retry.Backoff
	for r.send(ctx, d.follower) != nil {
		if !r.partition.owner.session.sleep(ctx, pause.Next(resendPause)) {
			return
		}
	}
	deliver(ctx, r.results, deliveryResult{to: d, isSent: true})
}

func (r *replication) keepWithdrawing(ctx context.Context, d *delivery) {
	p, s := r.partition, r.partition.owner.session
	for {
		err := p.withdraw(ctx, d.follower)
		if err == nil || err.Code == ErrTooFewReplicas || err.Code == ErrNotOwner {
			deliver(ctx, r.results, deliveryResult{to: d, refusal: err})
			return
		}
		if ctx.Err() == nil {
			s.client.warn("cannot withdraw a follower", "partition", p.ID, "follower", d.follower.Member, "error", err)
		}
		if !s.sleep(ctx, retry.Jitter(refusedPause)) {
			return
		}
	}
}
