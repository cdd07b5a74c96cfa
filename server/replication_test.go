package server_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// A follower that missed more than the leader has in memory catches up from the WAL, also
// when the leader has changed meanwhile.
func TestFollowerCatchesUpFromTheWAL(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t)
		leader := c.Leader()
		behind := (leader + 1) % 3
		c.Kill(behind)
		m := dial(t, c.Endpoints()[leader])
		const puts = 100
		var revision int64
		for range puts {
			r, err := m.Put(ctx, put("k", strings.Repeat("x", 64<<10)))
			require.NoError(t, err)
			revision = r.Header.Revision
		}
		_, err := dial(t, c.Endpoints()[(leader+2)%3]).Compact(ctx, &pb.CompactionRequest{Revision: revision, Physical: true}) // a checkpoint
		require.NoError(t, err)
		c.Stop(leader)
		c.Restart(behind)

		got, err := dial(t, c.Endpoints()[behind]).Range(ctx, get("k"))
		require.NoError(t, err)
		require.EqualValues(t, puts, got.Kvs[0].Version)
		require.Zero(t, c.Member(behind).InstalledCheckpoints())
	})
}
