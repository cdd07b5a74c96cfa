package client

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client/internal/watchmux"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// watchOne returns the next event of a key after a revision.
func watchOne(t *testing.T, ctx context.Context, c *Client, key string, after Revision) Event {
	for ev, err := range c.Watch(ctx, key, FromRevision(after+1)) {
		require.NoError(t, err)
		return ev
	}
	panic("a loop does not end without an error")
}

// TestWatchIsContinued: who watches a key again and again costs the server one watch, not one for each time, as long as
// he does so soon, and begins behind what he had.
func TestWatchIsContinued(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		creates := 0
		fake.members["a"].set(func(m *fakeMember) {
			m.onCreate = func(*pb.WatchCreateRequest) *pb.WatchResponse { creates++; return nil }
		})
		last := Revision(1)
		for i := range 20 {
			if i%2 == 0 { // else it happens while it is waited for
				fake.put("a", fmt.Sprint(i))
			} else {
				time.AfterFunc(time.Millisecond, func() { fake.put("a", fmt.Sprint(i)) })
			}
			ev := watchOne(t, ctx, c, "a", last)
			require.Equal(t, fmt.Sprint(i), string(ev.KV.Value))
			last = ev.KV.ModRevision
		}
		require.Equal(t, 1, creates)
		require.Equal(t, 1, fake.total("Watch"))

		require.Equal(t, "0", string(watchOne(t, ctx, c, "a", 1).KV.Value), "what was taken already")
		require.Equal(t, 2, creates)
		fake.put("b", "")
		watchOne(t, ctx, c, "b", 1)
		require.Equal(t, 3, creates, "another key")
		require.Equal(t, 1, fake.total("Watch"))

		pass(2*watchmux.SpareTime + time.Millisecond)
		require.Zero(t, fake.watchStreams())
	})
}

// TestContinuedWatchMissesNothing, whatever happens between the loops, and to the stream.
func TestContinuedWatchMissesNothing(t *testing.T) {
	for seed := range testrun.Size[uint64](4, 20, 20) {
		inBubble(t, 2, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
			rng := rand.New(rand.NewPCG(seed, 0))
			seen, written := Revision(1), Revision(1)
			for range 200 {
				for range rng.IntN(4) {
					written = Revision(fake.put("a", ""))
				}
				switch rng.IntN(8) {
				case 0:
					fake.using(c).breakStreams()
				case 1:
					synctest.Wait()
				case 2:
					pass(time.Duration(rng.Int64N(int64(2 * watchmux.SpareTime))))
				}
				if seen == written {
					continue
				}
				n := rng.IntN(int(written-seen)) + 1
				for ev, err := range c.Watch(ctx, "a", FromRevision(seen+1)) {
					require.NoError(t, err)
					require.Equal(t, seen+1, ev.KV.ModRevision)
					seen = ev.KV.ModRevision
					if n--; n == 0 {
						break
					}
				}
			}
		})
	}
}
