package group

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// A consumer stores its cursor when commitMessages were handled, or commitPause after the first of them.
const (
	commitMessages = 64
	commitPause    = 50 * time.Millisecond
)

// storeCursor stores the cursor after it has changed, until drained is closed or the consumer fails.
func (c *consumer) storeCursor(drained <-chan struct{}) {
	var due <-chan time.Time
	for {
		select {
		case <-c.dirty:
			if due == nil {
				due = time.After(commitPause)
			}
			c.mu.Lock()
			unstored := c.window.unstored
			c.mu.Unlock()
			if unstored < commitMessages {
				continue
			}
		case <-due:
		case <-c.check:
		case <-drained:
			return
		}
		if due = nil; c.failure() != nil || c.commit(nil) != nil {
			return
		}
	}
}

// commit stores the cursor. edit, if set, may change it and add operations. An error fails the consumer.
func (c *consumer) commit(edit func(*store.Cursor) []client.Op) error {
	err := c.lock(c.writing)
	if err == nil {
		defer c.unlock()
		next := c.snapshot()
		var ops []client.Op
		if edit != nil {
			ops = edit(&next)
		}
		err = c.slot.Put(c.writing, next.Encode(), ops...)
	}
	if err != nil {
		c.fail(err)
	}
	return err
}

// lock takes the turn to write the cursor.
func (c *consumer) lock(ctx context.Context) error {
	select {
	case c.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return retry.Why(ctx)
	}
}

func (c *consumer) unlock() { <-c.turn }
