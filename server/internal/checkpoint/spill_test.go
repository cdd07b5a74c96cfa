package checkpoint

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// rewrite replaces one value of 256 KiB n times, with a compaction and a save each time.
func rewrite(t *testing.T, s *Store, m *state.Machine, n int) {
	t.Helper()
	for range n {
		index, _ := m.Applied()
		m.Apply(index+1, 1, []state.Command{
			{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("k"), Value: bytes.Repeat([]byte{byte(index)}, 256<<10)}},
			{Kind: state.KindCompact, Request: &pb.CompactionRequest{Revision: m.Revision() + 1}},
		})
		m.Sweep(100)
		require.NoError(t, s.Save(m.TakeChanges(), nil))
		m.Archived(m.Revision())
	}
}

// midway calls do once, after the first bytes of a copy, as if the reader had stalled there.
type midway struct {
	copied bytes.Buffer
	do     func()
}

func (w *midway) Write(p []byte) (int, error) {
	if w.copied.Len() > 2*pageBytes && w.do != nil {
		w.do()
		w.do = nil
	}
	return w.copied.Write(p)
}

// Guarantee of server: Stalled snapshots.
func TestStalledSnapshotsDoNotGrowTheFile(t *testing.T) {
	s := create(t, 1)
	m := reload(t, s, 0)
	rewrite(t, s, m, 3)
	for range 3 { // one after the other, they do not add up
		want := m.Digest()
		snapshot, err := s.Snapshot()
		require.NoError(t, err)
		w := &midway{do: func() { rewrite(t, s, m, 40) }}
		_, err = snapshot.WriteTo(w)
		require.NoError(t, err)
		require.NoError(t, snapshot.Close())
		require.Equal(t, want, digestOf(t, image(t, w.copied.Bytes())))
		size, _ := s.Size()
		require.Less(t, size, int64(pinnedBytesMin+2<<20))
	}
	left, err := os.ReadDir(filepath.Dir(s.path))
	require.NoError(t, err)
	require.Len(t, left, 1)
}

// With the mapping that Windows gets, a Save that enlarges it would wait forever for the snapshot's transaction.
func TestSaveDoesNotWaitForASnapshotWithASmallMapping(t *testing.T) {
	first := create(t, 1)
	require.NoError(t, first.Close())
	o := options()
	o.InitialMmapSize = 0
	s, err := openWith(first.path, o, silent)
	require.NoError(t, err)
	m := reload(t, s, 0)
	want := m.Digest()
	snapshot, err := s.Snapshot()
	require.NoError(t, err)
	rewrite(t, s, m, 4)
	var copied bytes.Buffer
	_, err = snapshot.WriteTo(&copied)
	require.NoError(t, err)
	require.NoError(t, snapshot.Close())
	require.NoError(t, s.Close())
	require.Equal(t, want, digestOf(t, image(t, copied.Bytes())))
}

func TestFailedSpillEndsOnlyTheSnapshot(t *testing.T) {
	s := create(t, 1)
	m := reload(t, s, 0)
	snapshot, err := s.Snapshot()
	require.NoError(t, err)
	s.path = filepath.Join(t.TempDir(), "missing", "db")
	rewrite(t, s, m, 20)
	_, err = snapshot.WriteTo(io.Discard)
	require.ErrorIs(t, err, os.ErrNotExist)
	require.NoError(t, snapshot.Close())
	require.NoError(t, s.Damage())
}

func TestCloseEndsACopy(t *testing.T) {
	s := create(t, 1)
	rewrite(t, s, reload(t, s, 0), 1)
	snapshot, err := s.Snapshot()
	require.NoError(t, err)
	_, err = snapshot.WriteTo(&midway{do: func() { require.NoError(t, snapshot.Close()) }})
	require.ErrorIs(t, err, errSnapshotClosed)
	require.Zero(t, s.file.db.Stats().OpenTxN)
}

// A byte changes under an open store: in a value, and in the framing of a run.
//
// Guarantee of server: Corrupt checkpoint.
func TestSnapshotFindsCorruption(t *testing.T) {
	for name, offset := range map[string]int{"value": len("needle") + 12, "run": -3 - revisionBytes + 8} {
		t.Run(name, func(t *testing.T) {
			s, intact := create(t, 1), create(t, 2)
			m := reload(t, s, 0)
			for i := range uint64(2 * runLeast) {
				m.Apply(i+1, 1, []state.Command{{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("needle"), Value: make([]byte, 32)}}})
			}
			require.NoError(t, s.Save(m.TakeChanges(), nil))
			content, err := os.ReadFile(s.path)
			require.NoError(t, err)
			f, err := os.OpenFile(s.path, os.O_WRONLY, 0)
			require.NoError(t, err)
			_, err = f.WriteAt([]byte{0xff}, int64(bytes.Index(content, []byte("needle"))+offset))
			require.NoError(t, err)
			require.NoError(t, f.Close())

			_, err = s.Snapshot()
			require.ErrorIs(t, err, ErrDamaged)
			require.Len(t, s.Damaged(), 1)
			require.ErrorIs(t, s.Scan(1, 2, func(*state.Version) bool { return true }), ErrDamaged)
			m.Apply(2*runLeast+1, 1, []state.Command{{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("later")}}})
			require.NoError(t, s.Save(m.TakeChanges(), nil))

			ahead := reload(t, intact, 0)
			ahead.Apply(1<<20, 1, nil)
			rewrite(t, intact, ahead, 1)
			require.NoError(t, s.Install(receive(t, intact, s)))
			require.NoError(t, s.Damage())
		})
	}
}

// fill saves n keys below a prefix, each with a value of the given size.
func fill(t *testing.T, s *Store, m *state.Machine, prefix string, n, valueBytes int) {
	t.Helper()
	for i := range n {
		applyNext(m, state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: fmt.Append(nil, prefix, i), Value: make([]byte, valueBytes)}})
	}
	require.NoError(t, s.Save(m.TakeChanges(), nil))
}

// drop deletes the keys below a prefix, and compacts and sweeps all history.
func drop(m *state.Machine, prefix string) {
	applyNext(m, state.Command{Kind: state.KindDeleteRange, Request: &pb.DeleteRangeRequest{Key: []byte(prefix), RangeEnd: []byte(prefix + "\xff")}})
	applyNext(m, state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("stays")}})
	applyNext(m, state.Command{Kind: state.KindCompact, Request: &pb.CompactionRequest{Revision: m.Revision()}})
	for m.Sweep(1000) {
	}
}

func TestCompactionDoesNotSpillASnapshot(t *testing.T) {
	s := create(t, 1)
	m := reload(t, s, 0)
	fill(t, s, m, "a", 128, pinnedBytesMin/64)
	snapshot, err := s.Snapshot()
	require.NoError(t, err)
	defer snapshot.Close()
	drop(m, "a")
	rewrite(t, s, m, 3)
	require.False(t, snapshot.spillStarted)
	require.Equal(t, 1, s.file.db.Stats().OpenTxN)
}

func TestSnapshotIsReadWhileItIsSpilled(t *testing.T) {
	s := create(t, 1)
	m := reload(t, s, 0)
	rewrite(t, s, m, 1)
	snapshot, err := s.Snapshot()
	require.NoError(t, err)
	defer snapshot.Close()
	var copied bytes.Buffer
	s.step = func(string) {
		require.True(t, snapshot.mu.TryLock(), "the reader would wait")
		snapshot.mu.Unlock()
		_, err := snapshot.WriteTo(&copied)
		require.NoError(t, err)
	}
	snapshot.spill()
	require.Equal(t, m.Digest(), digestOf(t, image(t, copied.Bytes())))
}

func TestCloseEndsASpill(t *testing.T) {
	s := create(t, 1)
	snapshot, err := s.Snapshot()
	require.NoError(t, err)
	s.step = func(string) { require.NoError(t, snapshot.Close()) }
	snapshot.spill()
	require.Nil(t, snapshot.pages)
	left, err := os.ReadDir(filepath.Dir(s.path))
	require.NoError(t, err)
	require.Len(t, left, 1)
}
