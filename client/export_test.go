package client

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client/internal/renew"
)

// NewSuspendable is New for a client on a machine that can be suspended: resume lets its wall clock be ahead of its
// monotonic one by as long as it has slept.
func NewSuspendable(cfg Config) (c *Client, resume func(slept time.Duration), err error) {
	var jump atomic.Int64
	system := renew.SystemClock()
	co, err := newCore(cfg, func() renew.Instant {
		now := system()
		now.Wall += time.Duration(jump.Load())
		return now
	})
	return &Client{core: co}, func(slept time.Duration) { jump.Add(int64(slept)) }, err
}

// CheckCluster does now what the client's monitor does in the background.
func CheckCluster(ctx context.Context, c *Client) error {
	ep, err := c.core.pool.Pick(ctx)
	if err != nil {
		return err
	}
	return c.core.pool.Check(ctx, ep)
}
