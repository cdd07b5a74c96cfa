package rate

import (
	"time"

	"github.com/latchkey-go/latchkey/client"
)

const IdleMax = idleMax

// SetClockAhead has the effect of a wall clock that is ahead, which a test cannot give to a single client.
func SetClockAhead(c *client.Client, limiter string, d time.Duration) {
	clock, release := holdClock(c, limiter)
	defer release()
	clock.read(time.Now().Add(d).UnixMicro())
}

// CachedKeys returns the number of a client's buckets.
func CachedKeys(c *client.Client) int {
	r, release := holdRegistry(c)
	defer release()
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.entries)
}
