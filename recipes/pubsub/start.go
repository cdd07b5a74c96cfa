package pubsub

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// Start specifies where a subscription begins: [Latest], [Earliest], [After], [Since] or [Durable].
type Start struct{ start store.Start }

// Latest begins with what is published after Subscribe, Merge or Match was called,
// even if the loop starts later. A second loop over the same iterator begins at its own start, and logs a warning.
func Latest() Start { return Start{store.Start{Kind: store.Latest}} }

// Earliest begins with the oldest message that is kept.
func Earliest() Start { return Start{store.Start{Kind: store.Earliest}} }

// After starts after an offset, or at the oldest retained message if that is newer. A subscription's first message then
// has [Msg.Gap].
//
// Every reader logs "trimmed before they were handled" when it begins or resumes at a trimmed position. One without a
// stored cursor has no count. So it can warn on an idle topic although it has lost nothing, and it does not warn of
// the loss of the rest of the offset's own commit.
func After(o Offset) Start { return Start{store.Start{Kind: store.After, Offset: store.Offset(o)}} }

// Since starts at the first message published at or after t, by the publishers' clocks.
func Since(t time.Time) Start { return Start{store.Start{Kind: store.Since, Time: t}} }

// Durable resumes where the last subscription with this name ended, in any process: after the last message whose loop
// body finished. A new name starts at first, or at Latest by default.
//
// Client.Close stores the position, and waits up to two seconds for a running [Msg.Tx] to do so. It does not wait for the
// rest of a loop body, so the current message can be delivered again.
//
// Only the newest subscription can use a name. The previous one gets [ErrTaken].
func Durable(name string, first ...Start) Start {
	begin := Latest().start
	if len(first) > 0 {
		begin = first[0].start
	}
	return Start{store.Start{Kind: store.Durable, Name: name, First: &begin}}
}

// String describes the start position.
func (s Start) String() string { return s.start.String() }

// pinOnce pins a start now for the first loop over an iterator, and again for each later one.
func (s Start) pinOnce(ctx context.Context, c *client.Client, key string) func() store.Start {
	wait := c.BeginWait(ctx) // if Pin uses up the time, the loop's error needs the confirmation
	first := s.start.Pin(ctx, c, key)
	_ = wait.End(nil)
	var used atomic.Bool
	return func() store.Start {
		if used.Swap(true) {
			if s.start.Kind == store.Latest {
				c.Logger().Warn("second loop over a subscription from Latest skips what was published since the first; use After or Durable")
			}
			return s.start.Pin(ctx, c, key)
		}
		return first
	}
}
