package maintenance

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// hashTime is how long each member of these tests takes for a hash.
const hashTime = time.Minute

// hasher is another member. It is asked at a time since the test began, and changes h, the right hash, to its own.
type hasher func(ctx context.Context, at time.Duration, h *checkpoint.KVHash) error

func slowHasher(ctx context.Context, _ time.Duration, _ *checkpoint.KVHash) error {
	backoff.Sleep(ctx, hashTime)
	return ctx.Err()
}

func wrongHasher(ctx context.Context, at time.Duration, h *checkpoint.KVHash) error {
	h.Hash++
	backoff.Sleep(ctx, hashTime) // it is the last to respond
	return slowHasher(ctx, at, h)
}

func hungHasher(ctx context.Context, _ time.Duration, _ *checkpoint.KVHash) error {
	<-ctx.Done()
	return ctx.Err()
}

func goneHasher(context.Context, time.Duration, *checkpoint.KVHash) error {
	return peer.ErrNotConnected
}

// countingLeader counts proposals.
type countingLeader struct{ proposals atomic.Int64 }

func (*countingLeader) Leading() bool                 { return true }
func (*countingLeader) Confirm(context.Context) error { return nil }

func (l *countingLeader) ProposeOnce(state.Command) error {
	l.proposals.Add(1)
	return nil
}

// suspect returns the Checker of member 1 of three, which a CORRUPT alarm names.
func suspect(t *testing.T, second, third hasher) (*Checker, *countingLeader) {
	path := filepath.Join(t.TempDir(), "db")
	members := []state.Member{{ID: 1}, {ID: 2}, {ID: 3}}
	require.NoError(t, checkpoint.Create(path, checkpoint.Meta{ClusterID: 1, MemberID: 1}, members))
	file, err := checkpoint.Open(path)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, file.Close()) })
	m, err := file.Load(state.Config{})
	require.NoError(t, err)
	store := node.NewStore(m)
	right, err := file.HashKV(t.Context(), 0, keptIn(store.View()))
	require.NoError(t, err)
	k := NewCheckpointer(CheckpointerConfig{File: file, Store: store})
	go func() { // a slow Save stands for a slow hash
		for {
			select {
			case saved := <-k.request:
				backoff.Sleep(t.Context(), hashTime)
				saved <- nil
			case <-t.Context().Done():
				return
			}
		}
	}()
	var alarms Alarms
	alarms.list.Store(&[]state.Alarm{{Type: pb.AlarmType_CORRUPT, Member: 1, Raised: true}})
	var leader countingLeader
	began := time.Now()
	return NewChecker(CheckerConfig{
		MemberID: 1, RequestTimeout: 7 * time.Second, Node: &leader, Store: store, Alarms: &alarms, Checkpointer: k,
		Logger: slog.New(slog.DiscardHandler),
		Call: func(ctx context.Context, to uint64, _ byte, _ []byte) ([]byte, error) {
			h := right
			err := map[uint64]hasher{2: second, 3: third}[to](ctx, time.Since(began), &h)
			return encodeHash(h), err
		},
	}), &leader
}

func TestSuspectWithALargeStore(t *testing.T) {
	compactsSoon := func(ctx context.Context, at time.Duration, h *checkpoint.KVHash) error {
		h.Compact += int64(at / time.Second)
		return slowHasher(ctx, at, h)
	}
	compactsFirst := func(ctx context.Context, at time.Duration, h *checkpoint.KVHash) error {
		if at == 0 {
			h.Compact++
		}
		return slowHasher(ctx, at, h)
	}
	lags := func(ctx context.Context, at time.Duration, h *checkpoint.KVHash) error {
		if at < time.Second {
			return state.ErrFutureRevision
		}
		return slowHasher(ctx, at, h)
	}
	for name, tc := range map[string]struct {
		second, third hasher
		took          time.Duration
		want          error
	}{
		"all agree":                  {slowHasher, slowHasher, hashTime, nil},
		"one is gone":                {slowHasher, goneHasher, hashTime, nil},
		"one hangs":                  {slowHasher, hungHasher, hashTime, nil},
		"one lags":                   {lags, goneHasher, hashTime + time.Second, nil},
		"compactions during a hash":  {compactsSoon, compactsSoon, hashTime, nil},
		"a compaction as they begin": {compactsFirst, compactsFirst, 2 * hashTime, nil},
		"both are gone":              {goneHasher, goneHasher, hashTime, ErrDiverged},
		"it differs":                 {wrongHasher, wrongHasher, 2 * hashTime, ErrDiverged},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c, _ := suspect(t, tc.second, tc.third)
				began := time.Now()
				require.ErrorIs(t, c.CheckInitially(t.Context()), tc.want)
				require.Equal(t, tc.took, time.Since(began))
			})
		})
	}
}

func TestSuspectThatStopsHasNotDiverged(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, _ := suspect(t, slowHasher, slowHasher)
		ctx, cancel := context.WithTimeout(t.Context(), hashTime/2)
		defer cancel()
		require.Equal(t, context.DeadlineExceeded, c.CheckInitially(ctx))
	})
}

func TestLeaderWaitsForTheSlowestHash(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, _ := suspect(t, slowHasher, wrongHasher)
		c.CompareHashes(t.Context())
		comparisons, divergences := c.Stats()
		require.EqualValues(t, 1, comparisons)
		require.EqualValues(t, 1, divergences)
	})
}

func TestHashesClearNoNewerAlarm(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, leader := suspect(t, slowHasher, slowHasher)
		time.AfterFunc(hashTime/2, func() { c.cfg.Alarms.reports.Add(1) })
		c.CompareHashes(t.Context())
		require.Zero(t, leader.proposals.Load())
		c.CompareHashes(t.Context())
		require.EqualValues(t, 1, leader.proposals.Load())
	})
}
