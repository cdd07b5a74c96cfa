package barrier

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/panicstack"
)

// failIfPanicking comes first in each call that tells the other members that work is finished. If the caller is panicking,
// it fails an active member instead, and returns an error.
func (m *member) failIfPanicking(ctx context.Context) error {
	if m.ctx.Err() != nil || !panicstack.Panicking() {
		return nil
	}
	if err := m.fail(ctx, panicstack.ErrPanicked); err != nil {
		return err
	}
	return context.Cause(m.ctx)
}

// refuseInPanic returns the error of a deferred call on a gate or latch, which cannot break. It also logs, because such a call
// discards its error.
func refuseInPanic(c *client.Client, name string) error {
	reporter.For(c, name).Log.Warn("Open or CountDown was refused during a panic; the waiters keep waiting")
	return panicstack.ErrPanicked
}
