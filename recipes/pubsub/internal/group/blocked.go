package group

import (
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
)

const (
	// blockedTick is how often a consumer checks whether its partition is blocked.
	blockedTick = time.Second
	// blockedHold is how long the report outlasts its cause, so that a cause that keeps returning is logged once.
	blockedHold = 15 * time.Second
	// quickRetryMax is how long a postponed message may take before it is stuck.
	quickRetryMax = time.Second
	// longCallMin is the least time after which a running message is stuck.
	longCallMin = 10 * time.Second
	// longFirstCall is that time while no call has returned to compare it with.
	longFirstCall = time.Minute
)

// reportBlocked keeps Cursor.Blocked current until the consumer stops.
func (c *consumer) reportBlocked() {
	var until time.Time
	for backoff.Sleep(c.reading, blockedTick) {
		if c.isBlocked() {
			until = time.Now().Add(blockedHold)
		} else if c.caughtUp() {
			until = time.Time{}
		}
		c.setBlocked(time.Now().Before(until))
	}
}

// caughtUp reports whether all messages that were read are handled.
func (c *consumer) caughtUp() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.window.deliveries) == 0
}

// isBlocked reports whether the window is full, no message is ready for a slot, and most unfinished messages are in
// stuck queues. Any other full window is a backlog.
func (c *consumer) isBlocked() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.window.full || len(c.ready) > 0 {
		return false
	}
	stuck := 0
	for _, d := range c.window.deliveries {
		if c.isStuck(d.queue) {
			stuck++
		}
	}
	return 2*stuck > len(c.window.deliveries)
}

// isStuck reports whether a queue's current message is postponed, or runs unusually long while a slot is free. The
// caller holds mu.
func (c *consumer) isStuck(q *queue) bool {
	if q.began.IsZero() {
		return false
	}
	if q.failing {
		return time.Since(q.began) >= quickRetryMax
	}
	return time.Since(q.began) >= c.member.load.longCall() && c.member.pool.Free() > 0
}

// longCall returns the duration from which a call is unusually long for the member.
func (l *load) longCall() time.Duration {
	slowest := time.Duration(l.slowest.Load())
	if slowest == 0 {
		return longFirstCall
	}
	return max(longCallMin, stallFactor*slowest)
}

// setBlocked stores and logs a change of Cursor.Blocked.
func (c *consumer) setBlocked(blocked bool) {
	c.mu.Lock()
	w := &c.window
	changed := w.cursor.Blocked != blocked
	w.cursor.Blocked = blocked
	after := w.cursor.After
	unfinished, handled := len(w.deliveries), len(w.acked)
	c.mu.Unlock()
	if !changed {
		return
	}
	notify(c.dirty)
	if !blocked {
		c.member.log.Warn("partition is no longer blocked", "partition", c.partition)
		return
	}
	c.member.log.Warn("partition is blocked at the limit of its window: all keys wait for unfinished messages; use a queue for long delays",
		"partition", c.partition, "after", after, "unfinished", unfinished, "handled", handled,
		"unfinished_limit", WindowMessages, "total_limit", spanMax)
}
