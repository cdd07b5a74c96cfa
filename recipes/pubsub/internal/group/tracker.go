package group

import (
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

func (c *consumer) handled(ds ...*delivery) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !slices.ContainsFunc(ds, func(d *delivery) bool { return !d.handled })
}

// committed reports whether any of the messages has had its commit.
func (c *consumer) committed(ds ...*delivery) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(ds, func(d *delivery) bool { return d.committed })
}

func (c *consumer) done(ds ...*delivery) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range ds {
		c.doneLocked(d)
	}
}

// succeed is done for messages whose handler has succeeded, unless a commit has stored that.
func (c *consumer) succeed(ds ...*delivery) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range ds {
		if !d.committed {
			c.succeeded = true
			c.doneLocked(d)
		}
	}
}

func (c *consumer) doneLocked(d *delivery) {
	c.window.done(d)
	c.room.Notify()
	c.dirty.Notify()
}

// doneByCommit marks messages as handled, and refuses further transactions for them. The caller has the turn.
// The commit has listed them in the cursor, which needs another write only if it can now advance.
func (c *consumer) doneByCommit(ds ...*delivery) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.window.cursor.Succeeded = time.Now().UnixMilli()
	before := c.window.cursor.After
	for _, d := range ds {
		d.committed = true
		c.window.done(d)
	}
	c.room.Notify()
	if c.window.cursor.After != before {
		c.dirty.Notify()
	}
}

func (c *consumer) mark(ds []*delivery) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range ds {
		d.marked = true
	}
}

func (c *consumer) unmark(ds []*delivery, plan redelivery.Plan) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range ds {
		d.marked = false
		d.suspicion = plan.SuspicionAfter()
	}
}

// noteSuccess records that the handler has succeeded for a message.
func (c *consumer) noteSuccess(d *delivery) {
	c.member.failureRun.end()
	c.mu.Lock()
	defer c.mu.Unlock()
	if d.offset.Compare(c.newestSuccess) > 0 {
		c.newestSuccess = d.offset
	}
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
	c.dirty.Notify()
	if !blocked {
		c.member.log.Warn("partition is no longer blocked", "partition", c.partition)
		return
	}
	c.member.log.Warn("partition is blocked at the limit of its window: all keys wait for unfinished messages; use a queue for long delays",
		"partition", c.partition, "after", after, "unfinished", unfinished, "handled", handled,
		"unfinished_limit", WindowMessages, "total_limit", spanMax)
}

// snapshot returns the next value of the cursor. The caller has the turn.
func (c *consumer) snapshot(handled ...*delivery) store.Cursor {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.succeeded {
		c.succeeded = false
		c.window.cursor.Succeeded = time.Now().UnixMilli()
	}
	next := c.window.snapshot(c.member.RunID, handled...)
	if len(handled) > 0 {
		next.Succeeded = time.Now().UnixMilli()
	}
	return next
}
