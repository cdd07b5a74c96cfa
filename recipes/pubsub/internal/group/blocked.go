package group

import "time"

// blockedAfter is how long a window must have had no room before that is reported. A quick retry takes less.
const blockedAfter = time.Second

// awaitRoom repeats dispatch until the window has room, and reports meanwhile whether the partition is blocked. It
// returns false if the consumer stops.
func (c *consumer) awaitRoom(d *delivery, skip bool) bool {
	tick := time.NewTicker(blockedAfter)
	defer tick.Stop()
	for {
		select {
		case <-c.room:
			if c.dispatch(d, skip) {
				c.setBlocked(false)
				return true
			}
		case <-tick.C:
			c.setBlocked(c.isBlocked())
		case <-c.reading.Done():
			return false
		}
	}
}

// isBlocked reports whether a full window waits for its oldest message alone, or only for postponed ones. Otherwise
// the partition merely has a backlog.
func (c *consumer) isBlocked() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.window.span() >= spanMax {
		return true
	}
	for _, q := range c.queues {
		if !q.failing {
			return false
		}
	}
	return len(c.queues) > 0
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
