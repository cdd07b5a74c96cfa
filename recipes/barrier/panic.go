package barrier

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/lastfailure"
)

// failIfPanicking comes first in each call that tells the other members that work is finished. If the caller is panicking,
// it fails an active member instead, and returns an error.
func (m *member) failIfPanicking(ctx context.Context) error {
	if m.ctx.Err() != nil || !lastfailure.Panicking() {
		return nil
	}
	if err := m.fail(ctx, lastfailure.ErrPanicked); err != nil {
		return err
	}
	return context.Cause(m.ctx)
}

// refuseIfPanicking is failIfPanicking for gates and latches, which cannot break. It also logs, because a deferred call
// usually discards its error.
func refuseIfPanicking(c *client.Client, name string) error {
	if !lastfailure.Panicking() {
		return nil
	}
	reporter.For(c, name).Log.Warn("Open or CountDown was refused during a panic; the waiters keep waiting")
	return lastfailure.ErrPanicked
}
