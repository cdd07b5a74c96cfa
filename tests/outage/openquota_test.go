package outage

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

func TestOpenWarnsOfMaxBytesAboveAQuota(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := newTeams(t, 8<<20)
		s.setQuota("a/", prefixBytes)
		open := func(namespace string, maxBytes int64) string {
			c, warnings := s.member.WarningClient()
			for range 2 {
				require.NoError(t, errorOf(pubsub.Open[string](s.ctx, c.Namespace(namespace), fmt.Sprint(maxBytes), pubsub.MaxBytes(maxBytes))))
			}
			return warnings()
		}
		require.Empty(t, open("a/", prefixBytes/2))
		require.Empty(t, open("b/", prefixBytes))
		require.Regexp(t, `^.*does not fit.*max_bytes=1048576 quota=1048576 prefix=a/\n$`, open("a/", prefixBytes))
		require.Regexp(t, `^.*does not fit.*quota=8388608\n$`, open("b/", 8<<20))
		require.NotEmpty(t, open("a/", prefixBytes*85/100), "a topic exceeds its limit between two passes")

		c, warnings := s.member.WarningClient()
		require.NoError(t, errorOf(pubsub.Open[string](s.ctx, c.Namespace("a/"), "raised", pubsub.MaxBytes(prefixBytes/2))))
		s.setQuota("a/", 4*prefixBytes)
		s.member.Elapse(2 * time.Second)
		require.NoError(t, errorOf(pubsub.Open[string](s.ctx, c.Namespace("a/"), "raised", pubsub.MaxBytes(2*prefixBytes))))
		require.Empty(t, warnings())
	})
}

func TestViewsShareTheirMeasurements(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := newTeams(t, 1<<30)
		s.setQuota("a/", 64<<20)
		var measurements atomic.Int64
		count := func(ctx context.Context, method string, req, resp any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			if method == latchkeyv1.Quotas_Usage_FullMethodName || method == pb.Maintenance_Status_FullMethodName {
				measurements.Add(1)
			}
			return invoke(ctx, method, req, resp, cc, opts...)
		}
		c, _ := s.member.ClientWith(client.Config{DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(count)}})
		use := func() int64 {
			topic, err := pubsub.Open[string](s.ctx, c.Namespace("a/"), "events", pubsub.MaxBytes(1<<20))
			require.NoError(t, err)
			s.publish(topic, 1)
			require.NoError(t, errorOf(s.queue(c.Namespace("a/"), "jobs").Enqueue(s.ctx, "job")))
			return measurements.Swap(0)
		}
		require.Positive(t, use())
		require.Zero(t, use())
	})
}
