package folkmoot

import (
	"sync"
	"time"
)

const (
	// freeWait is the time within which a step costs nothing, so that a working cluster can answer any number.
	freeWait = time.Second
	// shutdownGap is the idle time after which the shutdown of a further service counts as a new one.
	shutdownGap = time.Second
)

// budget is the time for which the ending steps of a shutdown can still wait for the cluster. Steps that wait at
// the same time count once.
type budget struct {
	limit time.Duration
	// spent is closed by exhaust, which has an effect only once.
	spent   chan struct{}
	exhaust func()

	mu   sync.Mutex
	used time.Duration
	// slowSteps counts the steps that have waited for more than freeWait, and still do.
	slowSteps int
	// chargedAt is the time up to which used is complete.
	chargedAt time.Time
	// hasRecovered is true if the cluster has answered since chargedAt.
	hasRecovered bool
}

func (c *Client) newBudget() *budget {
	b := &budget{limit: c.config.ShutdownTimeout, spent: make(chan struct{})}
	b.exhaust = sync.OnceFunc(func() {
		// The process can exit as soon as the steps have returned, so the warning comes first.
		c.report("the cluster has not answered within the shutdown timeout: the sessions are left to expire", "timeout", b.limit)
		close(b.spent)
	})
	return b
}

// await waits until a step has ended. It returns false if the budget is spent first.
func (b *budget) await(ended <-chan struct{}) bool {
	began := time.Now()
	select {
	case <-ended:
		return true
	case <-b.spent:
		// The shutdown is still in progress, so the next one belongs to it.
		b.charge(time.Now(), 0)
		return false
	case <-time.After(min(freeWait, b.limit)):
	}
	left := b.charge(began, +1)
	defer b.charge(began, -1)
	select {
	case <-ended:
		return true
	case <-b.spent:
	case <-time.After(left):
		b.exhaust()
	}
	return false
}

// charge adds the part of a step's wait that no other step has paid for, and then changes the number of slow
// steps. It returns the time that is left.
func (b *budget) charge(began time.Time, slowStepsChange int) (left time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	from := b.chargedAt
	if b.slowSteps == 0 && began.After(from) {
		from = began
	}
	b.used += now.Sub(from)
	b.chargedAt = now
	b.hasRecovered = false
	b.slowSteps += slowStepsChange
	return b.limit - b.used
}

// isOld reports whether the budget was used by a shutdown that is over: the cluster has answered since, or no
// step has needed the budget for the time gap.
func (b *budget) isOld(gap time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used > 0 && b.slowSteps == 0 && (b.hasRecovered || time.Since(b.chargedAt) >= gap)
}

// budgetFor returns the budget for a shutdown that begins now. That is the one of the client's other
// shutdowns, unless it is old.
func (c *Client) budgetFor(gap time.Duration) *budget {
	c.mu.Lock()
	defer c.mu.Unlock()
	if b := c.budget.Load(); b == nil || b.isOld(gap) {
		c.budget.Store(c.newBudget())
	}
	return c.budget.Load()
}

// recordRecovery records a lease or a write's reply. Both come from the leader, so the cluster has no outage.
func (c *Client) recordRecovery() {
	if b := c.budget.Load(); b != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.hasRecovered = true
	}
}
