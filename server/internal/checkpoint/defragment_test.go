package checkpoint

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/testing/disktest"
)

// saveAll saves the changes with all their removals.
func saveAll(t *testing.T, s *Store, m *state.Machine) {
	t.Helper()
	require.NoError(t, s.Save(m.TakeChanges(), nil))
	for s.Removing(m.CompactRevision()) {
		require.NoError(t, s.Save(state.Changes{}, nil))
	}
}

// severalSteps returns a store whose copy takes more than one step.
func severalSteps(t *testing.T) (*Store, *state.Machine) {
	t.Helper()
	s := create(t, 1)
	m := reload(t, s, 0)
	fill(t, s, m, "live/", 3*copyBytes/(64<<10), 64<<10)
	return s, m
}

func requireOnlyFile(t *testing.T, path string) {
	t.Helper()
	names, err := disk.OS().List(filepath.Dir(path))
	require.NoError(t, err)
	require.Equal(t, []string{"db"}, names)
}

// requireGoesOn checks that the store saves, and that a restart then finds the machine.
func requireGoesOn(t *testing.T, s *Store, m *state.Machine) {
	t.Helper()
	requireOnlyFile(t, s.path)
	fill(t, s, m, "later/", 3, 10)
	require.NoError(t, s.CheckFile())
	require.NoError(t, s.Close())
	require.Equal(t, m.Digest(), digestOf(t, s.path))
}

// Guarantee of server: Defragmentation.
func TestDefragmentShrinksTheFile(t *testing.T) {
	for name, c := range map[string]struct{ liveKeys, valueBytes int }{
		"empty":                  {0, 0},
		"small":                  {20_000, 100},
		"two rows exceed a page": {2500, pageBytes / 2},
		"large":                  {13, 3 << 19},
	} {
		t.Run(name, func(t *testing.T) {
			s := create(t, 1)
			m := reload(t, s, 0)
			fill(t, s, m, "gone/", 24, 1<<20)
			fill(t, s, m, "live/", c.liveKeys, c.valueBytes)
			drop(m, "gone/")
			saveAll(t, s, m)

			require.NoError(t, s.Defragment(t.Context()))
			fill(t, s, m, "next/", 1, 2*pageBytes) // it makes the file grow
			info, err := os.Stat(s.path)
			require.NoError(t, err)
			require.LessOrEqual(t, info.Size(), int64(2*c.liveKeys*c.valueBytes+16<<20))
			require.Equal(t, os.FileMode(fileMode), info.Mode())
			require.False(t, s.file.db.NoSync)
			_, err = OpenSource(s.path, false)
			require.ErrorIs(t, err, ErrInUse)
			requireGoesOn(t, s, m)
		})
	}
}

// Between the steps, Saves remove rows and dissolve runs on both sides of the copy's position, and change every bucket.
func TestSavesGoOnWhileTheFileIsDefragmented(t *testing.T) {
	s := create(t, 1)
	m := reload(t, s, 0)
	h := newHistory(3)
	advance(t, h, s, m, 50)
	for i := range 12 {
		overwrite(m, 3*runLeast)
		fill(t, s, m, fmt.Sprint("in-run/", i), 5, 10)
	}
	steps, repaired := 0, 0
	s.step = func(step string) {
		if step != "copying" {
			return
		}
		require.True(t, s.writing.TryLock(), "a Save would wait")
		s.writing.Unlock()
		steps++
		applyNext(m, state.Command{Kind: state.KindCompact, Request: &pb.CompactionRequest{Revision: int64(700 * steps)}})
		applyNext(m, state.Command{Kind: state.KindLeaseGrant, Request: &pb.LeaseGrantRequest{ID: int64(100 + steps), TTL: 5}})
		for m.Sweep(1000) {
		}
		overwrite(m, runLeast)
		require.NoError(t, s.Save(m.TakeChanges(), nil))
		if steps == 3 {
			s.step = nil
			require.NoError(t, s.Unpack())
		}
		repaired += len(s.copying.stale)
	}
	require.NoError(t, s.Defragment(t.Context()))
	require.Equal(t, 3, steps)
	require.Positive(t, repaired)
	requireGoesOn(t, s, m)
}

func TestDefragmentOutrunsSaves(t *testing.T) {
	s, m := severalSteps(t)
	steps := 0
	s.step = func(step string) {
		if step == "copying" {
			steps++
			require.LessOrEqual(t, steps, 4)
			fill(t, s, m, fmt.Sprint("more/", steps), 2*copyBytes/(64<<10), 64<<10)
		}
	}
	require.NoError(t, s.Defragment(t.Context()))
	requireGoesOn(t, s, m)
}

func TestSnapshotOutlivesADefragment(t *testing.T) {
	s, m := severalSteps(t)
	want := m.Digest()
	snapshot, err := s.Snapshot()
	require.NoError(t, err)
	reader := midway{do: func() {
		require.NoError(t, s.Defragment(t.Context()))
		rewrite(t, s, m, 3)
	}}
	_, err = snapshot.WriteTo(&reader)
	require.NoError(t, err)
	require.NoError(t, snapshot.Close())
	require.Zero(t, snapshot.file.refs, "the old file keeps its space")
	require.Equal(t, want, digestOf(t, image(t, reader.copied.Bytes())))
	requireGoesOn(t, s, m)
}

// afterFirstStep has f called once, when a part of the file has been copied.
func afterFirstStep(s *Store, f func()) {
	s.step = func(step string) {
		if step == "copying" && s.copying.last != nil {
			s.step = nil
			f()
		}
	}
}

func TestDefragmentStartsAgainAfterAnInstall(t *testing.T) {
	s, _ := severalSteps(t)
	leader := create(t, 2)
	ahead := reload(t, leader, 0)
	ahead.Apply(1<<20, 1, nil)
	fill(t, leader, ahead, "gone/", 8, 1<<20)
	drop(ahead, "gone/")
	saveAll(t, leader, ahead)
	afterFirstStep(s, func() { require.NoError(t, s.Install(receive(t, leader, s))) })

	require.NoError(t, s.Defragment(t.Context()))
	size, _ := s.Size()
	require.Less(t, size, int64(1<<20))
	m := reload(t, s, 0)
	require.Equal(t, ahead.Digest(), m.Digest())
	requireGoesOn(t, s, m)
}

// failingFS fails the operations for which it has an error.
type failingFS struct {
	disk.FS
	open, rename, syncDir error
}

func (f failingFS) Open(name string) (disk.File, error) {
	if f.open != nil {
		return nil, f.open
	}
	return f.FS.Open(name)
}

func (f failingFS) Rename(from, to string) error {
	if f.rename != nil {
		return f.rename
	}
	return f.FS.Rename(from, to)
}

func (f failingFS) SyncDir(string) error { return f.syncDir }

func TestFailedDefragmentKeepsTheOldFile(t *testing.T) {
	for name, c := range map[string]struct {
		spoil func(s *Store, cancel func())
		want  error
	}{
		"canceled": {func(_ *Store, cancel func()) { cancel() }, context.Canceled},
		"disk fills": {func(s *Store, _ func()) {
			s.room = func(dir string, _ int64, _ string) error { return disk.CheckRoom(dir, 1<<62, dir) }
		}, disk.ErrNoRoom},
		"write fails":  {func(s *Store, _ func()) { _ = s.copying.db.locked.Close() }, os.ErrClosed},
		"sync fails":   {func(s *Store, _ func()) { s.files = failingFS{FS: s.files, open: syscall.EIO} }, syscall.EIO},
		"rename fails": {func(s *Store, _ func()) { s.files = failingFS{FS: s.files, rename: syscall.ENOSPC} }, syscall.ENOSPC},
	} {
		t.Run(name, func(t *testing.T) {
			s, m := severalSteps(t)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			afterFirstStep(s, func() { c.spoil(s, cancel) })
			require.ErrorIs(t, s.Defragment(ctx), c.want)
			require.NoError(t, s.Damage())
			requireGoesOn(t, s, m)
		})
	}
}

func TestDefragmentDoesNotBeginWithoutRoom(t *testing.T) {
	s, m := severalSteps(t)
	s.room = func(_ string, size int64, _ string) error {
		if size > 2*copyBytes {
			return disk.ErrNoRoom
		}
		return nil
	}
	require.ErrorIs(t, s.Defragment(t.Context()), disk.ErrNoRoom)
	requireGoesOn(t, s, m)
}

// A later checkpoint would let the log be cut, although a restart may find the other file.
func TestUnsyncedRenameIsFinal(t *testing.T) {
	s, m := severalSteps(t)
	want := m.Digest()
	s.files = failingFS{FS: s.files, syncDir: syscall.EIO}
	require.ErrorIs(t, s.Defragment(t.Context()), syscall.EIO)
	overwrite(m, 1)
	require.ErrorIs(t, s.Save(m.TakeChanges(), nil), syscall.EIO)
	require.NoError(t, s.Close())
	require.Equal(t, want, digestOf(t, s.path))
}

func TestCloseEndsADefragment(t *testing.T) {
	s, m := severalSteps(t)
	closed := make(chan error)
	afterFirstStep(s, func() {
		go func() {
			err := s.Close()
			left, _ := filepath.Glob(filepath.Join(filepath.Dir(s.path), defragPattern))
			if len(left) > 0 {
				err = errors.New("Close has left the temporary file")
			}
			closed <- err
		}()
		for s.CheckFile() == nil { // until Close has taken the file
			runtime.Gosched()
		}
	})
	require.ErrorIs(t, s.Defragment(t.Context()), ErrClosed)
	require.NoError(t, <-closed)
	require.Equal(t, m.Digest(), digestOf(t, s.path))
}

// Guarantee of server: Deleted files.
func TestDefragmentNeitherIsNorHidesALossOfTheFile(t *testing.T) {
	s, _ := severalSteps(t)
	s.step = func(step string) { require.NoError(t, s.CheckFile(), step) }
	require.NoError(t, s.Defragment(t.Context()))

	afterFirstStep(s, func() { require.NoError(t, os.Rename(image(t, []byte("other")), s.path)) })
	require.ErrorIs(t, s.Defragment(t.Context()), disk.ErrGone)
	require.ErrorIs(t, s.CheckFile(), disk.ErrGone)
	requireOnlyFile(t, s.path)
}

// Guarantee of server: Corrupt checkpoint.
func TestDefragmentFindsCorruption(t *testing.T) {
	s := create(t, 1)
	fill(t, s, reload(t, s, 0), "needle", 1, 32)
	content, err := os.ReadFile(s.path)
	require.NoError(t, err)
	_, err = s.file.db.locked.WriteAt([]byte{'N'}, int64(bytes.Index(content, []byte("needle"))))
	require.NoError(t, err)

	require.ErrorIs(t, s.Defragment(t.Context()), ErrDamaged)
	require.ErrorIs(t, s.Damage(), ErrDamaged)
	requireOnlyFile(t, s.path)
}

// shadowFS repeats what happens to a store's directory in a disktest.Mem, whose power can be cut. bbolt writes to the
// real files only, so catchUp copies their bytes, as writes that are not synced.
type shadowFS struct {
	disk.FS
	t   *testing.T
	mem *disktest.Mem
}

func (f shadowFS) catchUp(name string) disk.File {
	file, err := f.mem.Open(name)
	if err != nil {
		file, err = f.mem.Create(name)
	}
	require.NoError(f.t, err)
	content, err := os.ReadFile(name)
	require.NoError(f.t, err)
	if l, ok := readLayout(content); ok {
		content = content[:l.size()]
	}
	_, err = file.WriteAt(content, 0)
	require.NoError(f.t, err)
	return file
}

func (f shadowFS) Open(name string) (disk.File, error) { return f.catchUp(name), nil }

func (f shadowFS) Rename(from, to string) error {
	return errors.Join(f.catchUp(from).Close(), f.mem.Rename(from, to), f.FS.Rename(from, to))
}

func (f shadowFS) SyncDir(dir string) error { return f.mem.SyncDir(dir) }

// requireSurvives checks what a start finds after a power cut now.
func (f shadowFS) requireSurvives(dir string, want [32]byte) {
	for seed := range uint64(8) {
		crashed := f.mem.Clone(seed)
		crashed.Crash()
		found := f.t.TempDir()
		names, err := crashed.List(dir)
		require.NoError(f.t, err)
		for _, name := range names {
			content, err := crashed.ReadFile(filepath.Join(dir, name))
			require.NoError(f.t, err)
			require.NoError(f.t, os.WriteFile(filepath.Join(found, name), content, fileMode))
		}
		path := filepath.Join(found, "db")
		require.Equal(f.t, want, digestOf(f.t, path))
		requireOnlyFile(f.t, path)
	}
}

// Guarantee of server: Defragmentation.
func TestDefragmentCrashPoints(t *testing.T) {
	h := newHistory(5)
	s := create(t, 1)
	m := reload(t, s, 0)
	want := advance(t, h, s, m, 200)
	dir := filepath.Dir(s.path)
	shadow := shadowFS{FS: s.files, t: t, mem: disktest.NewMem(1)}
	require.NoError(t, errors.Join(shadow.mem.MkdirAll(dir), syncFile(shadow, s.path), shadow.SyncDir(dir)))
	s.files = shadow
	points := 0
	shadow.mem.SetFault(func(disktest.Op) error {
		points++
		shadow.requireSurvives(dir, want)
		return nil
	})
	require.NoError(t, s.Defragment(t.Context()))
	shadow.mem.SetFault(nil)
	require.Greater(t, points, 4)

	// The next checkpoint goes to the new file only, so that one must be found.
	want = advance(t, h, s, m, 10)
	require.NoError(t, syncFile(shadow, s.path))
	shadow.requireSurvives(dir, want)
}
