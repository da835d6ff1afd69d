package folkmoot

import (
	"testing"
	"time"
)

func clientWithBudget(limit time.Duration) (*Client, *Logs) {
	config := Config{Endpoints: []string{"http://127.0.0.1:1"}, ShutdownTimeout: limit}
	logs := LogsOf(&config)
	return Must(New(config)), logs
}

func (b *budget) state() (used time.Duration, slowSteps int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used, b.slowSteps
}

func TestOnlySlowStepsCostTheirWholeTime(t *testing.T) {
	t.Parallel()
	c, _ := clientWithBudget(time.Hour)
	b := c.newBudget()
	answered := make(chan struct{})
	slow := Async(func() (bool, error) { return b.await(answered), nil })
	Eventually(t, "a slow step", func() bool { _, steps := b.state(); return steps == 1 })
	close(answered)
	Equal(t, Must(slow(t)), true)
	before, _ := b.state()
	Equal(t, before >= freeWait, true)
	for range 10_000 {
		Equal(t, b.await(answered), true)
	}
	after, _ := b.state()
	Equal(t, after, before)
}

func TestStepsThatWaitTogetherCountOnce(t *testing.T) {
	t.Parallel()
	const limit = 2 * freeWait
	c, logs := clientWithBudget(limit)
	b := c.newBudget()
	began := time.Now()
	var steps []func(*testing.T) (time.Duration, error)
	for range 8 {
		steps = append(steps, Async(func() (time.Duration, error) { b.await(nil); return time.Since(began), nil }))
	}
	for _, step := range steps {
		Equal(t, Must(step(t)) >= limit, true)
	}
	Equal(t, b.await(nil), false)
	Equal(t, logs.Count("level=WARN", "shutdown timeout"), 1)
}

func TestOnlyAnOldBudgetIsReplaced(t *testing.T) {
	c, _ := clientWithBudget(time.Millisecond)
	first := c.budgetFor(0)
	c.recordRecovery()
	Equal(t, c.budgetFor(0) == first, true)

	first.await(nil)
	Equal(t, c.budgetFor(time.Hour) == first, true)
	second := c.budgetFor(0)
	Equal(t, second == first, false)

	second.await(nil)
	c.recordRecovery()
	Equal(t, c.budgetFor(time.Hour) == second, false)
}
