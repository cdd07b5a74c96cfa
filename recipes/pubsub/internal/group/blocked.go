package group

import (
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
)

// blockedTick is how often a consumer checks whether its partition is blocked.
const blockedTick = time.Second

// reportBlocked keeps Cursor.Blocked current until the consumer stops (R1).
func (c *consumer) reportBlocked() {
	var report redelivery.Blocked
	for backoff.Sleep(c.reading, blockedTick) {
		blocked := report.Update(time.Now(), c.member.slots(), c.describeWindow())
		c.setBlocked(blocked)
	}
}

// describeWindow returns the state of the window.
func (c *consumer) describeWindow() redelivery.Window {
	c.mu.Lock()
	defer c.mu.Unlock()
	keys := make([]redelivery.Key, len(c.window.deliveries))
	for i, d := range c.window.deliveries {
		keys[i] = redelivery.Key{Began: d.queue.began, Failing: d.queue.failing}
	}
	return redelivery.Window{Full: c.window.full, Ready: len(c.ready) > 0, Unfinished: keys}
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
