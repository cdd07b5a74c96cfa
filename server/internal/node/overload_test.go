package node

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/testing/disktest"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// A member that applies too slowly refuses what is new, at once and for certain,
// and takes it again once it has caught up. What it took before is done.
func TestTooMuchToApply(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startAlone(t)
		n.loop.owner.Lock()
		n.loop.gapMax = 3
		n.loop.owner.Unlock()
		release := make(chan struct{})
		n.BetweenBatches(func() { <-release }) // nothing is applied
		synctest.Wait()

		var taken []Pending
		for {
			require.Less(t, len(taken), 100, "everything is taken")
			p := proposePut(t, n, fmt.Sprint("key", len(taken)))
			synctest.Wait()
			if len(p.Done()) > 0 {
				_, err := p.Wait(t.Context())
				require.ErrorIs(t, err, rpcresult.ErrTooManyRequests)
				break
			}
			taken = append(taken, p)
		}
		require.NotEmpty(t, taken)
		close(release)
		for _, p := range taken {
			_, err := p.Wait(t.Context())
			require.NoError(t, err)
		}
		synctest.Wait()
		_, err := proposePut(t, n, "later").Wait(t.Context())
		require.NoError(t, err)
		require.Nil(t, n.store.View().Get(fmt.Sprint("key", len(taken))), "what was refused has no effect")
	})
}

func proposePut(t *testing.T, n *Node, key string) Pending {
	p, err := n.Propose(state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte(key)}}, nil)
	require.NoError(t, err)
	return p
}

type noPeers struct{}

func (noPeers) Send([]*raftpb.Message)          {}
func (noPeers) Active(uint64) (time.Time, bool) { return time.Time{}, false }

// startAlone starts the only voter of a cluster, on a disk in memory, and waits until it leads.
func startAlone(t *testing.T) *Node {
	log, err := wal.Create(wal.Config{FS: disktest.NewMem(1), Dir: "wal", SegmentBytes: 1 << 16, Inline: true}, wal.Base{Index: 1, Term: 1})
	require.NoError(t, err)
	scheduler := NewGoroutines(time.Now)
	n := newNode(t, log, scheduler, 1)
	n.Start()
	scheduler.Start()
	t.Cleanup(scheduler.Stop)
	require.NoError(t, n.Confirm(t.Context()))
	return n
}

// idleNode is one of three members, whose tasks never run.
func idleNode(t *testing.T, log WAL) *Node { return newNode(t, log, NewGoroutines(time.Now), 1, 2, 3) }

func newNode(t *testing.T, log WAL, scheduler Scheduler, voters ...uint64) *Node {
	m := state.New(state.Config{})
	m.Apply(1, 1, nil)
	at := replica.Snapshot{Index: 1, Term: 1, ConfState: replica.ConfState(voters, nil)}
	never, fail := func() bool { return false }, func(err error) { t.Error(err) }
	n, err := New(t.Context(), Config{
		ID: 1, Log: replica.Recovered{Snapshot: at, BaseIndex: 1, BaseTerm: 1}, Store: NewStore(m),
		WAL: log, Transport: noPeers{}, Scheduler: scheduler, Apply: Apply, Logger: slog.New(slog.DiscardHandler),
		HeartbeatInterval: 40 * time.Millisecond, ElectionTimeout: 200 * time.Millisecond, RequestTimeout: time.Minute,
		CommandLimit: func() int { return 1 << 20 },
		Hooks: Hooks{
			Lead: func(uint64) {}, AuthEvents: func([]state.AuthEvent) {}, Applied: func(Batch) {},
			Watched: never, LogLost: fail, Fail: fail, ApplyTook: func(time.Duration) {},
			SyncTook: func(float64) {}, SlowWrite: func(SlowWrite) {},
		},
	})
	require.NoError(t, err)
	return n
}
