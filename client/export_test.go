package client

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client/internal/renew"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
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

// WithoutDialer is for a test of advertised URLs, which a client with a Dialer does not use. By default it runs f in a
// bubble, with the DialOptions that connect in memory. Those turn pipes off, so the build tag integration runs f over TCP.
func WithoutDialer(t *testing.T, f func(t *testing.T, dial []grpc.DialOption)) {
	if testrun.RealTime() {
		f(t, nil)
		return
	}
	bubble.Test(t, func(t *testing.T) { f(t, []grpc.DialOption{grpc.WithContextDialer(memnet.Dial)}) })
}
