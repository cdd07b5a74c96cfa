package checkpoint

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

func applyNext(m *state.Machine, c state.Command) {
	index, _ := m.Applied()
	m.Apply(index+1, 1, []state.Command{c})
}

// overwrite puts one key n times, with values of which four make a run.
func overwrite(m *state.Machine, n int) {
	for range n {
		applyNext(m, state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("k"), Value: make([]byte, runBytes/5)}})
	}
}

// Each Save would make new runs, and removes some that the snapshot is about to take apart.
func TestSavesGoOnWhileASnapshotIsUnpacked(t *testing.T) {
	s := create(t, 1)
	m := reload(t, s, 0)
	overwrite(m, 4*3*unpackRuns)
	require.NoError(t, s.Save(m.TakeChanges(), nil))
	saves := 0
	s.step = func(string) {
		require.True(t, s.writing.TryLock(), "a Save would wait")
		s.writing.Unlock()
		saves++
		overwrite(m, runLeast)
		applyNext(m, state.Command{Kind: state.KindCompact, Request: &pb.CompactionRequest{Revision: int64(50 * saves)}})
		require.False(t, m.Sweep(1000))
		require.NoError(t, s.Save(m.TakeChanges(), nil))
	}
	snapshot, err := s.Snapshot()
	require.NoError(t, err)
	require.GreaterOrEqual(t, saves, 3)
	var file bytes.Buffer
	_, err = snapshot.WriteTo(&file)
	require.NoError(t, err)
	require.NoError(t, snapshot.Close())
	require.Equal(t, m.Digest(), digestOf(t, image(t, file.Bytes())))
	_, runs := keyRows(t, open(t, image(t, file.Bytes())))
	require.Zero(t, runs)

	overwrite(m, runLeast)
	require.NoError(t, s.Save(m.TakeChanges(), nil))
	_, runs = keyRows(t, s)
	require.Positive(t, runs, "later Saves make runs again")
}

func TestSavesGoOnWhileASnapshotIsSpilled(t *testing.T) {
	s := create(t, 1)
	m := reload(t, s, 0)
	applyNext(m, state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("a"), Value: make([]byte, 5*pinnedBytesMin)}})
	for i := range byte(8) { // they keep the large value's leaf from being written again
		applyNext(m, state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte{'b', i}, Value: make([]byte, pageBytes)}})
	}
	require.NoError(t, s.Save(m.TakeChanges(), nil))
	want := m.Digest()
	snapshot, err := s.Snapshot()
	require.NoError(t, err)

	snapshot.mu.Lock() // the copy takes until it is unlocked
	for range 2 * pinnedBytesMin / (256 << 10) {
		if !snapshot.spillStarted {
			rewrite(t, s, m, 1)
		}
	}
	rewrite(t, s, m, 1)
	snapshot.mu.Unlock()
	snapshot.spilling.Wait()
	require.Zero(t, s.file.db.Stats().OpenTxN)

	var file bytes.Buffer
	_, err = snapshot.WriteTo(&file)
	require.NoError(t, err)
	require.NoError(t, snapshot.Close())
	require.Equal(t, want, digestOf(t, image(t, file.Bytes())))
}

func TestUnpackKnowsTheRuns(t *testing.T) {
	s, _ := twins(t, 3, func(packed, _ *Store) {
		_, runs := keyRows(t, packed)
		require.Len(t, packed.runs, runs)
	})
	require.NoError(t, s.Close())
	s = open(t, s.path)
	require.NoError(t, s.Unpack())
	_, runs := keyRows(t, s)
	require.Zero(t, runs)

	reads := s.file.db.Stats().TxN
	require.NoError(t, s.Unpack())
	require.Equal(t, reads, s.file.db.Stats().TxN, "a file without runs is not searched")
}
