//go:build integration

package server_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestUnreadStreamEndsAlone(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t, servertest.WithConfig(smallMemory))
		conn := server.Connect(t, cluster.Endpoints()[0], grpc.WithStaticStreamWindowSize(64<<10))
		defer conn.Close()
		ctx, kv, member := testContext(t), pb.NewKVClient(conn), cluster.Member(0)
		open := func(key string) pb.Watch_WatchClient {
			stream, err := pb.NewWatchClient(conn).Watch(ctx)
			require.NoError(t, err)
			require.True(t, addWatch(t, stream, key))
			return stream
		}
		// The first 31 events take all the memory for them, and the others wait.
		unread, read, value := open("0"), open("small"), strings.Repeat("v", 1<<20)
		for i := range 34 {
			if i > 0 {
				open(fmt.Sprint(i))
			}
			_, err := kv.Put(ctx, put(fmt.Sprint(i), value))
			require.NoError(t, err)
		}
		until(t, ctx, "the oldest stream is ended", func() bool { return server.BudgetStats(member).Refusals > 0 })
		_, err := kv.Put(ctx, put("small", "v"))
		require.NoError(t, err)
		event, err := read.Recv()
		require.NoError(t, err)
		require.Len(t, event.Events, 1)

		event, err = unread.Recv()
		require.NoError(t, err)
		require.Len(t, event.Events, 1)
		_, err = unread.Recv()
		require.Equal(t, codes.Unavailable, status.Code(err), fmt.Sprint(err))
		require.ErrorContains(t, err, "does not read it")
	})
}
