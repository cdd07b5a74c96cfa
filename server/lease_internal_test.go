package server

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/server/internal/lease"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// A hundred thousand leases with a key each end together; all are gone soon
// after, and puts go on meanwhile. They end together because a new leader gives
// every lease its full TTL from the moment that it leads. The TTL is longer than
// the slowest machine takes to grant them, and all but its end is skipped.
func TestManyLeasesEndTogether(t *testing.T) {
	VirtualUnlessTagged(t, func(t *testing.T) {
		const ttl, last = 10 * time.Minute, 2 * time.Second
		leases := testrun.Size(1_500, 5_000, 100_000)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		var clock skewedClock
		members := threeMembers(t, func(i int, cfg *Config) {
			clock.install(i, cfg)
			cfg.ElectionTimeout = 2 * time.Second // an election on a busy machine would restart every TTL
		})
		leader := leaderOf(t, members)
		begin := time.Now()
		grantMany(t, ctx, members[leader], leases, int64(ttl/time.Second))
		granted := time.Since(begin)

		m := members[(leader+1)%3]
		leaving := time.Now() // the new leader leads at some time from now on
		require.NoError(t, members[leader].Stop(ctx))
		_, err := m.lessor.TimeToLive(ctx, 1, false) // answered once the new leader knows all leases
		require.NoError(t, err)
		next := members[(leader+2)%3]
		if m.node.Leader() == m.ID() {
			next = m
		}
		requireFullTTL(ctx, t, next.lessor, leases, ttl, leaving)
		ending := time.Now()
		clock.skip(remaining(ctx, t, next.lessor, 1) - last)

		all := &pb.RangeRequest{Key: []byte("lease/"), RangeEnd: []byte("lease0"), CountOnly: true}
		slowest, puts, ended := time.Duration(0), 0, time.Time{}
		for {
			Pace(t, puts)
			start := time.Now()
			put := &pb.PutRequest{Key: []byte("beat"), Value: []byte("x")}
			_, err := m.backend.Propose(ctx, state.Command{Kind: state.KindPut, Request: put})
			require.NoError(t, err)
			slowest, puts = max(slowest, time.Since(start)), puts+1
			view, err := m.backend.Read(ctx)
			require.NoError(t, err)
			left, err := view.Range(all)
			require.NoError(t, err)
			if left.Count < int64(leases) && ended.IsZero() {
				ended = time.Now()
				require.GreaterOrEqual(t, time.Since(ending), last, "leases ended early")
			}
			if left.Count == 0 {
				break
			}
		}
		t.Logf("%d leases granted in %s; the first ended %s after its time, the last %s later; slowest of %d puts %s",
			leases, granted, ended.Sub(ending)-last, time.Since(ended), puts, slowest)
		require.Less(t, ended.Sub(ending), last+15*time.Second)
		require.Less(t, time.Since(ended), 15*time.Second)
		require.Less(t, slowest, testrun.Size(5*time.Second, 5*time.Second, time.Second))
		for _, each := range []*server{m, members[(leader+2)%3]} {
			_, err := each.backend.Read(ctx) // waits until the follower has applied what the leader has
			require.NoError(t, err)
			require.Empty(t, each.lessor.Leases())
		}
	})
}

// requireFullTTL wants a leader that leads since some time after leaving to have
// given every lease its full time then.
func requireFullTTL(ctx context.Context, t *testing.T, l *lease.Lessor, leases int, ttl time.Duration, leaving time.Time) {
	t.Helper()
	require.Len(t, l.Leases(), leases)
	for id := 1; id <= leases; id += leases / 100 {
		left := remaining(ctx, t, l, id)
		require.GreaterOrEqual(t, left, ttl-time.Since(leaving), "lease %d", id)
		require.LessOrEqual(t, left, ttl, "lease %d", id)
	}
}

// remaining asks the leader's lessor as a follower does, which gets nanoseconds.
func remaining(ctx context.Context, t *testing.T, l *lease.Lessor, id int) time.Duration {
	response, err := l.ServeCall(ctx, peer.CallRemaining, protowire.AppendVarint(nil, uint64(id)))
	require.NoError(t, err)
	left, _ := protowire.ConsumeVarint(response)
	return time.Duration(left) - 1
}

// The renewals of a stream are made together, and each has its own answer, in order.
func TestRenewalsOfAStream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const leases, ttl = 1500, 600
		members := threeMembers(t)
		grantMany(t, t.Context(), members[0], leases, ttl)
		for _, m := range members {
			conn := Connect(t, m.listeners.client[0].Addr().String())
			defer conn.Close()
			stream, err := pb.NewLeaseClient(conn).LeaseKeepAlive(t.Context())
			require.NoError(t, err)
			var want, got [][2]int64
			for id := int64(1); id <= leases; id++ {
				want = append(want, [2]int64{id, ttl}, [2]int64{leases + id, 0})
			}
			for _, w := range want {
				require.NoError(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: w[0]}))
			}
			require.NoError(t, stream.CloseSend())
			r, err := stream.Recv()
			for ; err == nil; r, err = stream.Recv() {
				got = append(got, [2]int64{r.ID, r.TTL})
			}
			require.ErrorIs(t, err, io.EOF)
			require.Equal(t, want, got)
		}
	})
}
