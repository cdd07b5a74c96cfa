package retention

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// schedule is what the Trimmers of one client and topic share. Each field is safe for concurrent use.
type schedule struct {
	created      time.Time
	lastAttempt  atomic.Int64  // its start, as a time.Duration since created
	messages     atomic.Int64  // published by this client since its last pass
	bytes        atomic.Int64  // of those messages
	volume       atomic.Int64  // bytes toward the next pass by volume
	refused      atomic.Bool   // the store was too full for a publisher since the last attempt
	watchingTail atomic.Bool   // awaitTail is running, or has ended for Client.Close
	passLock     chan struct{} // capacity 1; held during a regular or exact pass
	logged       sync.Map      // by store.Consumer, the store.Loss that Keep has logged
}

// newSchedule returns a schedule whose first attempt is due at once. The volume starts at random, so that many or
// short-lived publishers together make as many passes as a single one.
func newSchedule(s store.Settings) *schedule {
	sc := &schedule{created: time.Now(), passLock: make(chan struct{}, 1)}
	sc.setSinceAttempt(intervalMax)
	sc.volume.Store(rand.N(max(passVolume(s), 1)))
	return sc
}

// sinceAttempt returns the time since the last attempt began.
func (sc *schedule) sinceAttempt() time.Duration {
	return time.Since(sc.created) - time.Duration(sc.lastAttempt.Load())
}

func (sc *schedule) setSinceAttempt(d time.Duration) {
	sc.lastAttempt.Store(int64(time.Since(sc.created) - d))
}

// lock takes passLock, unless ctx ends or timeout fires first. timeout may be nil.
func (sc *schedule) lock(ctx context.Context, timeout <-chan time.Time) bool {
	select {
	case sc.passLock <- struct{}{}:
		return true
	case <-timeout:
		return false
	case <-ctx.Done():
		return false
	}
}

func (sc *schedule) unlock() { <-sc.passLock }

// lockIfDue takes passLock if it is free and an attempt is due by time.
func (sc *schedule) lockIfDue(r limits) (why trigger, locked bool) {
	why, due := attemptDue(r, sc.sinceAttempt(), sc.messages.Load(), sc.bytes.Load())
	if !due {
		return why, false
	}
	select {
	case sc.passLock <- struct{}{}:
		return why, true
	default:
		return why, false
	}
}

// lockIfVolumeDue counts published bytes, and takes passLock if they reach a threshold other than zero. It waits for the
// previous pass, so publishers cannot write faster than passes delete.
func (sc *schedule) lockIfVolumeDue(ctx context.Context, bytes, threshold int64, timeout time.Duration) bool {
	if threshold == 0 {
		return false
	}
	volume := sc.volume.Add(bytes)
	if volume < threshold {
		return false
	}
	locked := sc.lock(ctx, time.After(timeout))
	if !locked {
		return false
	}
	volume = sc.volume.Load()
	if volume < threshold { // another publisher has made the pass
		sc.unlock()
		return false
	}
	sc.volume.Add(volume%threshold - volume)
	return true
}
