package loglimit

import (
	"sync"
	"time"
)

// Throttle limits how often one log statement runs. Unlike a [Table] it has no timer and writes nothing itself. The zero
// value is ready, and safe for concurrent use.
type Throttle struct {
	mu   sync.Mutex // protects last
	last time.Time  // when a line was last allowed
}

// Allow reports whether a line may be logged now: it is the first, or at least interval has passed since the last
// allowed one.
func (t *Throttle) Allow(now time.Time, interval time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now.Sub(t.last) < interval {
		return false
	}
	t.last = now
	return true
}
