package server_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// writeAndCompact writes 20 MiB, which reach the checkpoint, then deletes and compacts them. It waits for no removal.
func writeAndCompact(t *testing.T, ctx context.Context, m api) {
	t.Helper()
	for i := range 20 {
		_, err := m.Put(ctx, put(fmt.Sprint("gone/", i), strings.Repeat("v", 1<<20)))
		require.NoError(t, err)
	}
	bubble.Sleep(2 * time.Second)
	deleted, err := m.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("gone/"), RangeEnd: []byte("gone0")})
	require.NoError(t, err)
	_, err = m.Compact(ctx, &pb.CompactionRequest{Revision: deleted.Header.Revision})
	require.NoError(t, err)
}

func requireSmallFile(t *testing.T, ctx context.Context, c *servertest.Cluster, i int) {
	t.Helper()
	info, err := os.Stat(filepath.Join(c.Config(i).DataDir, "member", "snap", "db"))
	require.NoError(t, err)
	require.Less(t, info.Size(), int64(16<<20))
	status, err := dial(t, c.Endpoints()[i]).Status(ctx, &pb.StatusRequest{})
	require.NoError(t, err)
	require.Less(t, status.DbSize, int64(1<<20))
}

// Two calls at once reach each member right after the compaction, beside other writes.
//
// Guarantee of server: Defragmentation.
func TestDefragmentReturnsSpace(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t)
		writeAndCompact(t, ctx, dial(t, c.Endpoints()[c.Leader()]))
		l := startLoad(t, c.Endpoints(), "beside")
		var calls sync.WaitGroup
		for i := range 6 {
			m := dial(t, c.Endpoints()[i%3])
			calls.Go(func() {
				_, err := m.Defragment(ctx, &pb.DefragmentRequest{})
				assert.NoError(t, err)
			})
		}
		calls.Wait()
		l.more(10)
		l.finish(c.Endpoints()[0])
		for i := range 3 {
			requireSmallFile(t, ctx, c, i)
		}
	})
}

// The member has no quorum, so the caller's time is over before the copy begins.
func TestDefragmentOutlivesItsCallerAndNeedsNoQuorum(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		var log logtest.Recorder
		c := servertest.New(t, 2, logTo(&log))
		leader := c.Leader()
		m := dial(t, c.Endpoints()[leader])
		writeAndCompact(t, ctx, m)
		c.Kill(1 - leader)
		impatient, cancel := context.WithTimeout(ctx, time.Millisecond)
		defer cancel()
		_, err := m.Defragment(impatient, &pb.DefragmentRequest{})
		require.Error(t, err)
		require.NoError(t, log.Await(ctx, "defragmented the checkpoint"))
		requireSmallFile(t, ctx, c, leader)
	})
}
