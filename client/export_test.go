package client

import (
	"context"
	"time"
)

// NewSuspendable is New for a client on a machine that can be suspended: resume lets its wall clock be ahead of its
// monotonic one by as long as it has slept.
func NewSuspendable(cfg Config) (c *Client, resume func(slept time.Duration), err error) {
	clock := &jumpClock{clock: systemClock()}
	co, err := newCore(cfg, pipeTransport{}, clock)
	return &Client{core: co}, func(slept time.Duration) { clock.jump.Add(int64(slept)) }, err
}

// CheckCluster does now what the client's monitor does in the background.
func CheckCluster(ctx context.Context, c *Client) error {
	ep, err := c.core.pool.pick(ctx)
	if err != nil {
		return err
	}
	return c.core.identity.check(ctx, ep)
}
