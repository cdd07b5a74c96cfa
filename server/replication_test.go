package server_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// Every member answers writes and linearizable reads, and each write is at once
// visible on every other.
func TestThreeMembersAgree(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t)
		var members []api
		for _, e := range c.Endpoints() {
			members = append(members, dial(t, e))
		}
		for i := range 30 {
			key := fmt.Sprintf("k%d", i)
			_, err := members[i%3].Put(ctx, put(key, key))
			require.NoError(t, err)
			for _, m := range members {
				got, err := m.Range(ctx, get(key))
				require.NoError(t, err)
				require.Len(t, got.Kvs, 1, "a linearizable read sees the write")
			}
		}
	})
}

// writer puts numbered keys through one member until stopped and keeps the
// numbers that were acknowledged.
type writer struct {
	acked chan int // every acknowledged number, in order
	stop  context.CancelFunc
	done  chan struct{}
	sum   []int
}

// startWriter writes under prefix through the cluster's client, which moves to
// another member by itself.
func startWriter(t *testing.T, c *servertest.Cluster, prefix string, members ...int) *writer {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	w := &writer{acked: make(chan int, 1<<20), stop: cancel, done: make(chan struct{})}
	var via []api
	for _, i := range members {
		via = append(via, dial(t, c.Endpoints()[i]))
	}
	go func() {
		defer close(w.done)
		for n := 0; ctx.Err() == nil; n++ {
			_, err := via[n%len(via)].Put(ctx, put(fmt.Sprintf("%s%06d", prefix, n), "v"))
			if err == nil {
				w.sum = append(w.sum, n)
				w.acked <- n
			}
			server.Pace(t, n)
		}
	}()
	t.Cleanup(w.finish)
	return w
}

func (w *writer) finish() {
	w.stop()
	<-w.done
}

// await returns once n more writes are acknowledged.
func (w *writer) await(t *testing.T, n int) {
	t.Helper()
	deadline := time.After(30 * time.Second)
	for range n {
		select {
		case <-w.acked:
		case <-deadline:
			t.Fatal("writes are not acknowledged")
		}
	}
}

// requireAll fails if an acknowledged write is missing on any of the members.
func (w *writer) requireAll(t *testing.T, c *servertest.Cluster, prefixOf string, members ...int) {
	t.Helper()
	for _, i := range members {
		m := dial(t, c.Endpoints()[i])
		got, err := m.Range(testContext(t), prefix(prefixOf))
		require.NoError(t, err)
		have := make(map[string]bool, len(got.Kvs))
		for _, kv := range got.Kvs {
			have[string(kv.Key)] = true
		}
		for _, n := range w.sum {
			require.True(t, have[fmt.Sprintf("%s%06d", prefixOf, n)], "acknowledged write %d is missing on member %d", n, i)
		}
	}
}

func TestLeaderKilledUnderWrites(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		c := servertest.Three(t)
		for round := range 3 {
			leader := c.Leader()
			a, b := (leader+1)%3, (leader+2)%3
			p := fmt.Sprintf("r%d-", round)
			w := startWriter(t, c, p, a, b)
			w.await(t, 50)
			c.Kill(leader)
			w.await(t, 50)
			c.Restart(leader)
			w.await(t, 50)
			w.finish()
			w.requireAll(t, c, p, 0, 1, 2)
		}
	})
}

func TestRollingRestartUnderWrites(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		c := servertest.Three(t)
		w := startWriter(t, c, "w", 0, 1, 2)
		for i := range 3 {
			w.await(t, 30)
			c.Stop(i)
			w.await(t, 30)
			c.Restart(i)
		}
		w.await(t, 30)
		w.finish()
		w.requireAll(t, c, "w", 0, 1, 2)
	})
}

// A stop in order costs other members' clients no failed request: leadership is
// handed over first, and what is under way is proposed again.
func TestPlannedStopFailsNoRequest(t *testing.T) {
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t)
		leader := c.Leader()
		m := dial(t, c.Endpoints()[(leader+1)%3])
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			c.Stop(leader)
		}()
		for n := 0; ; n++ {
			_, err := m.Put(ctx, put(fmt.Sprintf("k%d", n), "v"))
			require.NoError(t, err)
			select {
			case <-stopped:
				return
			default:
			}
			server.Pace(t, n)
		}
	})
}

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

func TestMoveLeader(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t, loose)
		leader := c.Leader()
		to := c.Member((leader + 1) % 3).ID()
		_, err := dial(t, c.Endpoints()[(leader+2)%3]).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: to})
		requireWire(t, rpctypes.ErrGRPCNotLeader, err)
		_, err = dial(t, c.Endpoints()[leader]).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: 77})
		requireWire(t, rpctypes.ErrGRPCBadLeaderTransferee, err)
		r, err := dial(t, c.Endpoints()[leader]).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: to})
		require.NoError(t, err)
		require.Nil(t, r.Header, "as etcd's")
		require.NoError(t, c.Client().MoveLeader(ctx, c.Member(leader).ID()), "the client finds the leader")
		catchUp(t, c) // Leader asks member 0, which the transfer may not have needed
		require.Equal(t, leader, c.Leader())
	})
}
