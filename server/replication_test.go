package server_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// A request above the 16 MiB of version 1's messages is replicated, or refused while a
// member may be of that version.
func TestWhateverIsAcceptedIsReplicated(t *testing.T) {
	for name, version := range map[string]int{"version 1": 1, "version 2": 2} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := testContext(t)
			c := servertest.Three(t, servertest.WithConfig(func(cfg *server.Config) {
				cfg.MaxRequestBytes, cfg.Membership.MaxClusterVersion = 32<<20, version
				cfg.ElectionTimeout = time.Second
			}))
			require.NoError(t, server.AwaitClusterVersion(ctx, c.Member(0), version))
			_, err := dial(t, c.Endpoints()[0]).Put(ctx, put("large", strings.Repeat("x", 16<<20)))
			if version == 1 {
				require.ErrorIs(t, err, rpctypes.ErrGRPCRequestTooLarge)
			} else {
				require.NoError(t, err)
			}
			for _, endpoint := range c.Endpoints() {
				_, err := dial(t, endpoint).Put(ctx, put("small", "x"))
				require.NoError(t, err)
			}
		})
	}
}

// A follower that missed more than the leader has in memory catches up from the WAL, also
// when the leader has changed meanwhile.
func TestFollowerCatchesUpFromTheWAL(t *testing.T) {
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
}
