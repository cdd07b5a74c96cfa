package maintenance

import (
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// TestManyCommandsAreCheckpointedEarly: the Checkpointer is woken once its bound is reached, and not before.
func TestManyCommandsAreCheckpointedEarly(t *testing.T) {
	k := NewCheckpointer(CheckpointerConfig{Quota: NewQuota(QuotaConfig{Store: node.NewStore(state.New(state.Config{}))})})
	k.NoteApplied(checkpointBytes - 1)
	require.Empty(t, k.full)
	k.NoteApplied(1)
	k.NoteApplied(checkpointBytes) // it is not waited for
	require.Len(t, k.full, 1)
}

// follower is a member that does not lead.
type follower struct{ Proposer }

func (follower) Leading() bool { return false }

// A delete is a small command, and can turn most of the quota into history. Only the leader can compact that.
func TestUrgentHistoryIsCheckpointedEarly(t *testing.T) {
	const quota = 8 << 20
	wakes := func(member Proposer, deletedBytes int) bool {
		m := state.New(state.Config{})
		m.Apply(1, 1, []state.Command{
			{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("a"), Value: make([]byte, deletedBytes)}},
			{Kind: state.KindDeleteRange, Request: &pb.DeleteRangeRequest{Key: []byte("a")}},
		})
		store := node.NewStore(m)
		store.RefreshSize()
		k := NewCheckpointer(CheckpointerConfig{Quota: NewQuota(QuotaConfig{Bytes: quota, Node: member, Store: store, Alarms: new(Alarms)})})
		k.NoteApplied(1)
		return len(k.full) > 0
	}
	require.False(t, wakes(new(idleLeader), quota*4/10))
	require.True(t, wakes(new(idleLeader), quota*6/10))
	require.False(t, wakes(follower{}, quota*6/10))
}

// What a compaction is still sweeping when the checkpoint is written leaves the next one, although nothing was applied
// in between.
func TestSweptAfterTheCheckpoint(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	require.NoError(t, checkpoint.Create(path, checkpoint.Meta{ClusterID: 1, MemberID: 1}, nil))
	file, err := checkpoint.Open(path)
	require.NoError(t, err)
	defer file.Close()
	m, err := file.Load(state.Config{})
	require.NoError(t, err)
	k := NewCheckpointer(CheckpointerConfig{File: file, Store: node.NewStore(m), SaveTook: func(float64) {}, Checkpointed: func(replica.Snapshot) {}})
	const old = 2 // the first write's revision
	m.Apply(1, 1, []state.Command{
		{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("a")}},
		{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("a")}},
		{Kind: state.KindCompact, Request: &pb.CompactionRequest{Revision: old + 1}},
	})
	require.NoError(t, k.save())
	version, err := file.Version(state.Revision{Main: old})
	require.NoError(t, err)
	require.NotNil(t, version)
	require.False(t, m.Sweep(500))
	require.NoError(t, k.save())
	version, err = file.Version(state.Revision{Main: old})
	require.NoError(t, err)
	require.Nil(t, version)
}

// A compaction that takes several transactions is continued at once, although nothing is applied. Save waits for its end.
func TestSaveWaitsForALargeCompaction(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "db")
		require.NoError(t, checkpoint.Create(path, checkpoint.Meta{ClusterID: 1, MemberID: 1}, nil))
		file, err := checkpoint.Open(path)
		require.NoError(t, err)
		defer file.Close()
		m, err := file.Load(state.Config{})
		require.NoError(t, err)
		const writes = 50_000
		for i := range uint64(writes) {
			m.Apply(i+1, 1, []state.Command{{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("a")}}})
		}
		require.NoError(t, file.Save(m.TakeChanges(), nil))
		m.Apply(writes+1, 1, []state.Command{{Kind: state.KindCompact, Request: &pb.CompactionRequest{Revision: m.Revision()}}})
		require.False(t, m.Sweep(500))

		store := node.NewStore(m)
		quota := NewQuota(QuotaConfig{Store: store, Alarms: new(Alarms), Node: new(idleLeader)})
		k := NewCheckpointer(CheckpointerConfig{
			File: file, Store: store, SaveTook: func(float64) {}, Checkpointed: func(replica.Snapshot) {},
			OnInterval: func() { t.Error("the removals waited for the timer") },
			Fail:       func(err error) { t.Error(err, checkpoint.PanicStack(err)) },
			Compactor:  NewCompactor(CompactorConfig{Store: store, Quota: quota}), Quota: quota, Stopped: t.Context().Done(),
		})
		go k.Run()
		require.NoError(t, k.Save(t.Context()))
		last, err := file.Version(state.Revision{Main: writes})
		require.NoError(t, err)
		require.Nil(t, last)
		synctest.Wait()
	})
}

// idleLeader takes proposals and does nothing with them.
type idleLeader struct{ compactions []int64 }

func (*idleLeader) Leading() bool { return true }

func (l *idleLeader) ProposeOnce(c state.Command) error {
	l.compactions = append(l.compactions, c.Request.(*pb.CompactionRequest).Revision)
	return nil
}

// overLimit returns the compactor of a leader whose history is one byte above its limit.
func overLimit() (*Compactor, *state.Machine) {
	const writes = 99
	m := state.New(state.Config{})
	for i := range uint64(writes) {
		m.Apply(i+1, 1, []state.Command{{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("a")}}})
	}
	store := node.NewStore(m)
	return NewCompactor(CompactorConfig{
		HistoryBytes: m.Size().History - 1, Store: store, Logger: slog.New(slog.DiscardHandler),
		Quota: NewQuota(QuotaConfig{Store: store, Alarms: new(Alarms)}),
	}), m
}

// proposed returns the revisions of the compactions that are proposed now.
func (c *Compactor) proposed() []int64 {
	leader := new(idleLeader)
	c.cfg.Node = leader
	c.propose(time.Now())
	return leader.compactions
}

// A history that is within its bounds stays whole, also that of a store which was never compacted.
func TestNothingToCompact(t *testing.T) {
	k, _ := overLimit()
	k.cfg.HistoryBytes++
	require.Empty(t, k.proposed())
}

// A compaction that came to nothing is proposed again, although no write changes what it is to be: where there is no
// space left, writes wait for it.
func TestLostCompactionIsProposedAgain(t *testing.T) {
	k, _ := overLimit()
	require.Equal(t, []int64{49}, k.proposed())
	require.Equal(t, []int64{49}, k.proposed())
}

// Half of a history that is too large goes, and no more, although no later batch tells that it went.
func TestHistoryIsCutOnce(t *testing.T) {
	k, m := overLimit()
	require.Equal(t, []int64{49}, k.proposed())
	index, term := m.Applied()
	m.Apply(index+1, term, []state.Command{{Kind: state.KindCompact, Request: &pb.CompactionRequest{Revision: 49}}})
	require.Empty(t, k.proposed(), "it has not gone yet")
	require.False(t, m.Sweep(500))
	require.Empty(t, k.proposed())
}
