//go:build unix

package checkpoint

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sys/unix"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

const smallPage = 4096

// pageDamages change page id, and return what is left of it: the file ends there if that is not all.
var pageDamages = map[string]func(p []byte, id int) []byte{
	"zeroed":    func([]byte, int) []byte { return make([]byte, smallPage) },
	"truncated": func([]byte, int) []byte { return nil },
	"random elements": func(p []byte, id int) []byte {
		_, _ = rand.NewChaCha8([32]byte{byte(id)}).Read(p[pageHeaderBytes:]) // it never fails
		return p
	},
	"other kind":    flipBits(8, branchFlag|leafFlag),
	"huge count":    flipBits(11, 0x40),
	"huge overflow": flipBits(15, 0x40),
	"huge value":    flipBits(pageHeaderBytes+15, 0x40),
	"cycle": func(p []byte, id int) []byte {
		binary.NativeEndian.PutUint16(p[8:], branchFlag)
		binary.NativeEndian.PutUint16(p[10:], 1)
		binary.NativeEndian.PutUint32(p[pageHeaderBytes:], elementBytes)
		binary.NativeEndian.PutUint32(p[pageHeaderBytes+4:], 1)
		binary.NativeEndian.PutUint64(p[pageHeaderBytes+8:], uint64(id))
		return p
	},
}

// foundOnlyByVerifying are the damages that bbolt follows without a panic: see the limit in the package comment.
var foundOnlyByVerifying = []string{"huge overflow", "huge value", "cycle"}

// verifyingOperations check every page of their file first.
var verifyingOperations = []string{"open", "examine", "install", "restore"}

func flipBits(offset int, bits byte) func([]byte, int) []byte {
	return func(p []byte, _ int) []byte {
		p[offset] ^= bits
		return p
	}
}

func damagePage(t *testing.T, path string, id int, kind string) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	require.NoError(t, err)
	defer f.Close()
	offset := int64(id * smallPage)
	p := make([]byte, smallPage)
	_, err = f.ReadAt(p, offset)
	require.NoError(t, err)
	p = pageDamages[kind](p, id)
	if p == nil {
		require.NoError(t, f.Truncate(offset))
	}
	_, err = f.WriteAt(p, offset)
	require.NoError(t, err)
}

// damageSample returns a small file with branches, runs, overflow pages and inline buckets.
func damageSample(t *testing.T) []byte {
	s := create(t, 1)
	m := reload(t, s, 0)
	for id := range int64(150) {
		applyNext(m, state.Command{Kind: state.KindLeaseGrant, Request: &pb.LeaseGrantRequest{ID: 1 + id, TTL: 60}})
	}
	for _, prefix := range []string{"a", "b", "c"} {
		fill(t, s, m, prefix, 8, 800)
	}
	for range runLeast {
		applyNext(m, state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("k")}})
	}
	require.NoError(t, s.Save(m.TakeChanges(), nil))
	s = withSmallPages(t, s)
	require.NotEmpty(t, s.runs)
	size, _ := s.Size()
	require.NoError(t, s.Close())
	data, err := os.ReadFile(s.path)
	require.NoError(t, err)
	return data[:size]
}

// damagedOperation calls damage as late as it can, and then uses the file.
type damagedOperation func(t *testing.T, path string, damage func()) error

func whileOpen(use func(*Store) error) damagedOperation {
	return func(t *testing.T, path string, damage func()) error {
		s := open(t, path)
		damage()
		err := use(s)
		s.Size()
		require.NoError(t, s.Close())
		return err
	}
}

func whileClosed(use func(path string) error) damagedOperation {
	return func(_ *testing.T, path string, damage func()) error {
		damage()
		return use(path)
	}
}

func damagedOperations(t *testing.T, good []byte) map[string]damagedOperation {
	save := func(change func(*state.Machine)) damagedOperation {
		m := reload(t, open(t, image(t, good)), 0)
		change(m)
		changes := m.TakeChanges()
		return whileOpen(func(s *Store) error { return s.Save(changes, nil) })
	}
	return map[string]damagedOperation{
		"save":    save(func(m *state.Machine) { overwrite(m, 3) }),
		"compact": save(func(m *state.Machine) { drop(m, "b") }),
		"revoke": save(func(m *state.Machine) {
			for id := range int64(100) {
				applyNext(m, state.Command{Kind: state.KindLeaseRevoke, Request: &pb.LeaseRevokeRequest{ID: 1 + id}})
			}
		}),
		"read": whileOpen(func(s *Store) error {
			scanErr := s.Scan(0, math.MaxInt64, func(*state.Version) bool { return true })
			_, versionErr := s.Version(state.Revision{Main: 12})
			_, loadErr := s.Load(state.Config{})
			_, hashErr := s.Hash(t.Context())
			_, hashKVErr := s.HashKV(t.Context(), 0, func(_, _ int64) (Kept, error) { return nil, nil })
			return errors.Join(scanErr, versionErr, loadErr, hashErr, hashKVErr)
		}),
		"snapshot": whileOpen(func(s *Store) error {
			snapshot, err := s.Snapshot()
			if err != nil {
				return err
			}
			_, err = snapshot.WriteTo(io.Discard)
			return errors.Join(err, snapshot.Close())
		}),
		"open": whileClosed(func(path string) error {
			s, err := Open(path)
			if err != nil {
				return err
			}
			return s.Close()
		}),
		"examine": whileClosed(func(path string) error {
			_, err := Examine(path)
			return err
		}),
		"install": func(t *testing.T, path string, damage func()) error {
			s := create(t, 2)
			damage()
			return errors.Join(s.Install(path), s.Close())
		},
		"restore": func(t *testing.T, path string, damage func()) error {
			source, err := OpenSource(path, false)
			require.NoError(t, err)
			damage()
			_, err = source.Import(filepath.Join(t.TempDir(), "db"), ImportConfig{})
			return errors.Join(err, source.Close())
		},
	}
}

// Each operation meets each damage in each page. It may not need that page, but it returns, and leaves no lock.
//
// Guarantee of server: Damaged pages.
func TestDamagedPageIsAnError(t *testing.T) {
	good := damageSample(t)
	for name, operation := range damagedOperations(t, good) {
		for kind := range testrun.Sample(pageDamages, "truncated", "huge count") {
			if slices.Contains(foundOnlyByVerifying, kind) && !slices.Contains(verifyingOperations, name) {
				continue
			}
			t.Run(name+"/"+kind, func(t *testing.T) {
				refused := 0
				for id := range len(good) / smallPage {
					path := image(t, good)
					err := operation(t, path, func() { damagePage(t, path, id, kind) })
					if err == nil {
						continue
					}
					refused++
					require.True(t, errors.Is(err, ErrDamaged) || errors.Is(err, ErrForeign), "page %d: %v", id, err)
					requireUnlocked(t, path)
				}
				require.NotZero(t, refused)
			})
		}
	}
}

func requireUnlocked(t *testing.T, path string) {
	f, err := os.Open(path)
	require.NoError(t, err)
	require.NoError(t, disk.TryLock(f, true))
	require.NoError(t, disk.CloseLocked(f))
}

// bbolt would go on from the transaction before, and the file would lose a Save.
func TestSaveRefusesTheOlderMetaPage(t *testing.T) {
	s := open(t, image(t, damageSample(t)))
	m := reload(t, s, 0)
	fill(t, s, m, "saved", 1, 1)
	require.NoError(t, s.view(func(tx *bolt.Tx) error {
		damagePage(t, s.path, tx.ID()%2, "zeroed")
		return nil
	}))
	_, err := s.Version(state.Revision{Main: m.Revision()})
	require.ErrorIs(t, err, ErrDamaged)
	overwrite(m, 1)
	require.ErrorIs(t, s.Save(m.TakeChanges(), nil), ErrDamaged)
}

// Guarantee of server: Damaged pages.
func TestFailedCommitVisitsNoOtherPage(t *testing.T) {
	good := damageSample(t)
	for name, spareBytes := range map[string]int{"growing": 0, "writing": 1 << 20} {
		t.Run(name, func(t *testing.T) {
			s := open(t, image(t, slices.Concat(good, make([]byte, spareBytes))))
			m := reload(t, s, 0)
			damagePage(t, s.path, bytes.Index(good, []byte("\x02a1"))/smallPage, "zeroed")
			readOnly, err := os.Open(s.path)
			require.NoError(t, err)
			defer readOnly.Close()
			require.NoError(t, unix.Dup2(int(readOnly.Fd()), int(s.file.db.locked.Fd())))
			overwrite(m, 10)
			err = s.Save(m.TakeChanges(), nil)
			require.Error(t, err)
			require.NotErrorIs(t, err, ErrDamaged, "the error is that of the write")
		})
	}
}

// bbolt's Begin panics if it cannot read the meta pages.
func TestCloseAfterAPanicWithALockHeld(t *testing.T) {
	s := create(t, 1)
	require.NoError(t, os.Truncate(s.path, 0))
	for range 2 {
		_, err := s.Version(state.Revision{Main: 2})
		require.ErrorIs(t, err, ErrDamaged)
	}
	require.NoError(t, s.Close())
	requireUnlocked(t, s.path)
}

func TestTruncationBesideAnOpenSnapshot(t *testing.T) {
	s := open(t, image(t, damageSample(t)))
	m := reload(t, s, 0)
	snapshot, err := s.Snapshot()
	require.NoError(t, err)
	require.NoError(t, os.Truncate(s.path, 0))
	overwrite(m, 1)
	require.ErrorIs(t, s.Save(m.TakeChanges(), nil), ErrDamaged)
	require.ErrorIs(t, snapshot.Close(), ErrDamaged)
	require.NoError(t, s.Close())
}
