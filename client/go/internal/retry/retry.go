// Package retry has the pauses between the attempts of a request.
package retry

import (
	"math/rand/v2"
	"time"
)

// LongestPause is the longest pause between two attempts of a request.
const LongestPause = 500 * time.Millisecond

// Backoff is the growing pause between attempts.
type Backoff struct {
	// Last is the upper limit of the last pause. The next one doubles it.
	Last time.Duration
}

// Next returns the next pause, which is at most limit.
func (b *Backoff) Next(limit time.Duration) time.Duration {
	b.Last = min(max(2*b.Last, 20*time.Millisecond), limit)
	return Jitter(b.Last / 2)
}

// Jitter returns a random time between least and twice that, so that clients do not act together.
func Jitter(least time.Duration) time.Duration { return least + rand.N(least+1) }
