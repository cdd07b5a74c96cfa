//go:build integration

package server_test

import (
	"fmt"
	"strings"
	"sync"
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

// A follower that was away while more was written than the leader keeps in its
// log gets a checkpoint, while writes go on, and then has everything.
func TestFollowerBehindTheLogGetsACheckpoint(t *testing.T) {
	ctx := testContext(t)
	c := servertest.Three(t)
	behind := killLeader(c)
	leader := c.Leader()
	m := dial(t, c.Endpoints()[leader])

	// 64 MiB in values of 64 KiB, twice what the log keeps in memory at most.
	const writers, each = 8, 128
	value := string(make([]byte, 64<<10))
	var wg sync.WaitGroup
	for w := range writers {
		wg.Go(func() {
			for i := range each {
				if _, err := m.Put(ctx, put(fmt.Sprintf("big/%d/%d", w, i%16), value)); err != nil {
					t.Errorf("put: %v", err)
					return
				}
			}
		})
	}
	wg.Wait()
	require.False(t, t.Failed())

	w := startWriter(t, c, "during", leader)
	c.Restart(behind)
	w.await(t, 100)
	w.finish()
	require.NotZero(t, c.Member(behind).InstalledCheckpoints(), "the follower caught up from the log: nothing was tested")
	w.requireAll(t, c, "during", behind)

	ctx = testContext(t) // the writes have used up much of the first one's time
	f := dial(t, c.Endpoints()[behind])
	got, err := f.Range(ctx, &pb.RangeRequest{Key: []byte("big/"), RangeEnd: []byte("big0"), CountOnly: true})
	require.NoError(t, err)
	require.EqualValues(t, writers*16, got.Count)

	// The state that it got is a member's own: it restarts on it.
	c.Kill(behind)
	c.Restart(behind)
	got, err = dial(t, c.Endpoints()[behind]).Range(ctx, &pb.RangeRequest{Key: []byte("big/"), RangeEnd: []byte("big0"), CountOnly: true, Serializable: true})
	require.NoError(t, err)
	require.EqualValues(t, writers*16, got.Count)
}
