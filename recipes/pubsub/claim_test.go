package pubsub_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// claimedKey returns the owner key that a transaction creates, or "".
func claimedKey(txn *pb.TxnRequest) string {
	for _, op := range txn.GetSuccess() {
		if key := string(op.GetRequestPut().GetKey()); strings.Contains(key, "/owner/") {
			return key
		}
	}
	return ""
}

// Until its watch reports the rival's claim, the member sees a vacant partition that it should own.
func TestLostClaimIsRepeatedAfterAPause(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := fixture.Start(t)
		rival := m.Client()
		var claims atomic.Int32
		taken := make(chan string, 1)
		conf := conformance.Intercept(func(ctx context.Context, req, _ any, send func() error) error {
			time.Sleep(time.Millisecond) // so that a loop without a pause does not stop the clock
			txn, _ := req.(*pb.TxnRequest)
			key := claimedKey(txn)
			if key != "" && claims.Add(1) == 1 {
				if _, err := rival.Put(ctx, key, []byte("rival")); err != nil {
					t.Error(err)
				}
				taken <- key
			}
			return send()
		})
		const watchDelay = time.Second
		watchesStart := time.Now().Add(watchDelay)
		conf = conformance.OnWatchRequest(conf, func(*pb.WatchRequest) { time.Sleep(time.Until(watchesStart)) })
		c, _ := m.ClientWith(conf)
		topic, err := pubsub.Open[string](t.Context(), c, "t", pubsub.MaxAge(time.Hour), pubsub.WithPartitions(1))
		require.NoError(t, err)

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var handled atomic.Bool
		ended := make(chan error, 1)
		go func() {
			ended <- topic.Group("g").Run(ctx, func(context.Context, *pubsub.Msg[string]) error {
				handled.Store(true)
				cancel()
				return nil
			})
		}()
		m.Elapse(2 * watchDelay)
		require.Len(t, taken, 1)
		require.LessOrEqual(t, int(claims.Load()), 5)

		_, err = topic.Publish(t.Context(), "m")
		require.NoError(t, err)
		_, err = rival.Delete(t.Context(), <-taken)
		require.NoError(t, err)
		require.ErrorIs(t, <-ended, context.Canceled)
		require.True(t, handled.Load(), "the member takes the partition when it is free")
	})
}
