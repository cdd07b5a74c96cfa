package node

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// A follower that does not take over is passed over for the next one.
func TestTransferTriesEachSuccessor(t *testing.T) {
	tr := &transfer{attempts: map[uint64]int{}}
	peers := []replica.Peer{
		{ID: 1, Match: 8, RecentActive: true}, {ID: 2, Match: 9, RecentActive: true},
		{ID: 3, Match: 9, RecentActive: true, Learner: true}, {ID: 4, Match: 9}, {ID: 5, Match: 9, RecentActive: true},
	}
	for _, want := range []uint64{2, 1, 2} {
		require.Equal(t, want, tr.successor(peers, []uint64{1, 2, 4}))
		tr.attempts[want]++
	}
}

// instantWAL stores nothing, and takes no time.
type instantWAL struct{ WAL }

func (instantWAL) Append(wal.Batch, bool) error { return nil }

// Raft gives up a transfer after an election timeout. Proposals then pass, unless the successor may still be syncing.
func TestTransferWaitsForSlowSyncs(t *testing.T) {
	for sync, want := range map[time.Duration]time.Duration{time.Millisecond: 200 * time.Millisecond, 140 * time.Millisecond: 600 * time.Millisecond} {
		began := time.Now()
		now := began
		n := newNode(t, instantWAL{}, NewGoroutines(func() time.Time { return now }), 1, 2, 3)
		l := n.loop
		hear := func(typ raftpb.MessageType) {
			n.Step([]*raftpb.Message{{Type: typ.Enum(), From: new(uint64(3)), To: new(uint64(1)), Term: new(uint64(2))}})
			l.appender.step()
		}
		l.r.Campaign()
		hear(raftpb.MsgPreVoteResp)
		hear(raftpb.MsgVoteResp)
		require.True(t, n.Leading())

		l.appender.times.lastSync.Store(int64(sync))
		require.NoError(t, l.appender.write(wal.Batch{}, true)) // it must not count as a fast sync
		l.lastTick = now
		n.transfer(0, 2, time.Minute, "a test", nil)
		l.step()
		for l.r.Status().Transferee != 0 {
			hear(raftpb.MsgHeartbeatResp)
			now = now.Add(l.tick)
			l.onTick(l.r)
		}
		require.Equal(t, want, now.Sub(began))
	}
}
