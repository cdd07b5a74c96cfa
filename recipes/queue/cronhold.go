package queue

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// holdTimer ends the hold of a tick in the future when its lease would have ended without changes of the cluster's
// leader, each of which starts the lease again. A stored deadline cannot do that: the hold matters only when the
// writer's clock is ahead of the reader's, and the deadline would be ahead too. So the reader measures the time itself.
type holdTimer struct {
	mod  int64     // of the entry's key
	seen time.Time // when this process first read it
}

// lasts reports whether the hold of s is still to be respected.
func (h *holdTimer) lasts(ctx context.Context, c *client.Client, s cronState) (bool, error) {
	if h.mod != s.mod {
		*h = holdTimer{mod: s.mod, seen: time.Now()}
		return true, nil
	}
	lease, err := c.TimeToLive(ctx, s.hold)
	if errors.Is(err, client.ErrLeaseNotFound) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return time.Since(h.seen) < lease.Granted, nil
}
