package client

import "time"

// NewSuspendable is New for a client on a machine that can be suspended: resume lets its wall clock be ahead of its
// monotonic one by as long as it has slept.
func NewSuspendable(cfg Config) (c *Client, resume func(slept time.Duration), err error) {
	clock := &jumpClock{clock: systemClock()}
	co, err := newCore(cfg, pipeTransport{}, clock)
	return &Client{core: co}, func(slept time.Duration) { clock.jump.Add(int64(slept)) }, err
}
