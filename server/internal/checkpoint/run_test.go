package checkpoint

import (
	"bytes"
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// keyRows returns the keys and values of the key bucket as they stand in the file, and how many are runs.
func keyRows(t *testing.T, s *Store) (rows []string, runs int) {
	t.Helper()
	require.NoError(t, s.view(func(tx *bolt.Tx) error {
		return tx.Bucket(keyBucket).ForEach(func(k, row []byte) error {
			if rows = append(rows, string(k), string(row)); isRun(k) {
				runs++
			}
			return nil
		})
	}))
	return rows, runs
}

// twins gives two stores the same history. One saves it in parts that are too small for runs.
func twins(t *testing.T, seed uint64, look func(packed, plain *Store)) (packed, plain *Store) {
	packed, plain = create(t, 1), create(t, 1)
	a, b, h := reload(t, packed, 0), reload(t, plain, 0), newHistory(seed)
	apply := func(c state.Command) {
		h.index++
		a.Apply(h.index, 1, clone([]state.Command{c}))
		b.Apply(h.index, 1, clone([]state.Command{c}))
	}
	for range 5 {
		for i := range 2 * runLeast {
			apply(h.command()) // whose compactions are refused, as h knows of no revision
			if i%100 == 0 {
				key := append(h.key(), byte(h.index)) // hardly written again: it outlives its run, or is too large for one
				apply(state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: key, Value: make([]byte, h.IntN(runBytes/2))}})
				require.NoError(t, plain.Save(b.TakeChanges(), nil))
			}
		}
		apply(state.Command{Kind: state.KindCompact, Request: &pb.CompactionRequest{Revision: a.Revision() - 50 - h.Int64N(800)}})
		for a.Sweep(7) || b.Sweep(7) {
		}
		require.NoError(t, packed.Save(a.TakeChanges(), nil))
		require.NoError(t, plain.Save(b.TakeChanges(), nil))
		_, runs := keyRows(t, packed)
		require.Positive(t, runs)
		_, runs = keyRows(t, plain)
		require.Zero(t, runs)
		look(packed, plain)
	}
	return packed, plain
}

// shown is all that a store's readers can tell.
func shown(t *testing.T, s *Store) (all []any) {
	note := func(v any, err error) {
		require.NoError(t, err)
		all = append(all, v)
	}
	note(s.Hash(t.Context()))
	note(s.HashKV(t.Context(), 0, func(int64, int64) (Kept, error) { return func(string, state.Revision) bool { return true }, nil }))
	m := reload(t, s, 1)
	note(m.Digest(), m.Check())
	for rev := range m.Revision() + 2 {
		note(s.Version(state.Revision{Main: rev}))
		note(s.Version(state.Revision{Main: rev, Sub: 1}))
	}
	for _, span := range [][2]int64{{0, math.MaxInt64}, {m.Revision() - 40, m.Revision() - 20}} {
		require.NoError(t, s.Scan(span[0], span[1], func(v *state.Version) bool { note(v, nil); return true }))
	}
	return all
}

func TestRunsAreNotSeenByReaders(t *testing.T) {
	t.Parallel()
	for seed := range testrun.Size[uint64](1, 4, 4) {
		twins(t, seed, func(packed, plain *Store) { require.Equal(t, shown(t, plain), shown(t, packed)) })
	}
}

func TestSnapshotHasNoRuns(t *testing.T) {
	packed, plain := twins(t, 1, func(_, _ *Store) {})
	snapshot, err := packed.Snapshot()
	require.NoError(t, err)
	var file bytes.Buffer
	_, err = snapshot.WriteTo(&file)
	require.NoError(t, err)
	require.NoError(t, snapshot.Close())
	want, _ := keyRows(t, plain)
	got, _ := keyRows(t, open(t, image(t, file.Bytes())))
	require.Equal(t, want, got)
}

// The file of a member that was killed has its runs still.
func TestFileWithRunsIsOpenedAndImported(t *testing.T) {
	packed, plain := twins(t, 2, func(_, _ *Store) {})
	file, err := os.ReadFile(packed.path)
	require.NoError(t, err)
	path := image(t, file)
	require.Equal(t, reload(t, plain, 0).Digest(), digestOf(t, path))

	source, err := OpenSource(path, false)
	require.NoError(t, err)
	defer source.Close()
	require.Equal(t, reload(t, plain, 0).Size().Keys, source.About().Keys)
	imported := filepath.Join(t.TempDir(), "db")
	_, err = source.Import(imported, ImportConfig{Meta: packed.Meta(), Members: testMembers})
	require.NoError(t, err)
	want, _ := keyRows(t, plain)
	got, _ := keyRows(t, open(t, imported))
	require.Equal(t, want, got)
}

func TestRunThatIsCutShortIsDamage(t *testing.T) {
	k := appendRevision(nil, state.Revision{Main: 2}, false)
	row := append(append([]byte{revisionBytes}, k...), 3, 'a', 'b', 'c')
	k = append(k, runMark...)
	require.NoError(t, expand(k, row, func(_, _ []byte) error { return nil }))
	for n := 1; n < len(row); n++ {
		require.ErrorIs(t, expand(k, row[:n], nil), ErrDamaged)
	}
}
