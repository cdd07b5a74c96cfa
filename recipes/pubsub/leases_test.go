package pubsub_test

import (
	"context"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

func TestTxWithADeadLeaseUsesUpTheAttempts(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		dead, err := r.client.Grant(r.Context(), time.Hour)
		require.NoError(r, err)
		require.NoError(r, r.client.Revoke(r.Context(), dead.ID))
		r.join(func(ctx context.Context, m *pubsub.Msg[string]) error {
			return m.Tx(ctx, func(tx *client.Tx) error {
				tx.Put("effect", nil, client.WithLease(dead.ID))
				return nil
			})
		}, pubsub.WithMaxAttempts(2), backoffOf(0))
		r.cluster.Elapse(time.Second)
		r.publish("", "x")
		r.cluster.Elapse(time.Second)
		require.Equal(r, []string{"x"}, r.deadValues())
	})
}

// A handler's transaction thus loses no attempt to a lease that is not its own.
func TestPublishTxOutlivesTheLeaseOfDedupIDs(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		publish := func(id string) error {
			return r.client.Update(r.Context(), func(tx *client.Tx) error { return r.topic.PublishTx(tx, "x", pubsub.DedupID(id)) })
		}
		require.NoError(r, publish("first"))
		all, err := r.client.Get(r.Context(), "", client.Prefix())
		require.NoError(r, err)
		var lease client.LeaseID
		for _, kv := range all.KVs {
			if strings.Contains(kv.Key, "dedup/") {
				lease = kv.Lease
			}
		}
		require.NoError(r, r.client.Revoke(r.Context(), lease))
		require.NoError(r, publish("second"))
		require.ErrorIs(r, publish("second"), pubsub.ErrDuplicate)
	})
}

func TestRepeatedCommitConfirmsTheLeaseOfDedupIDsOnce(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		var renewals atomic.Int32
		count := func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			if strings.HasSuffix(method, "LeaseKeepAlive") {
				renewals.Add(1)
			}
			return open(ctx, desc, conn, method, opts...)
		}
		c, _ := r.cluster.ClientWith(client.Config{DialOptions: []grpc.DialOption{grpc.WithChainStreamInterceptor(count)}})
		topic := r.open(c)
		require.NoError(r, c.Update(r.Context(), func(tx *client.Tx) error {
			for i := range 10 {
				require.NoError(r, topic.PublishTx(tx, "x", pubsub.DedupID(strconv.Itoa(i))))
			}
			tx.StageLate(0, func(_ context.Context, round int) ([]client.Compare, []client.Op, error) {
				if round == 0 {
					return []client.Compare{client.Exists("missing")}, nil, nil
				}
				return nil, nil, nil
			})
			return nil
		}))
		require.EqualValues(r, 1, renewals.Load())
	})
}
