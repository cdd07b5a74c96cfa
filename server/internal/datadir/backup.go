package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// BackedUp describes a backup.
type BackedUp struct {
	Snapshot checkpoint.About
	Replayed int // entries of the WAL that were added to the checkpoint
}

// Backup writes the checkpoint and the whole WAL of a stopped member as a snapshot file.
func Backup(dir, file string) (BackedUp, error) {
	l := layout{root: dir}
	out, err := backup(l, file)
	return out, withDoctorHint(l, err)
}

func backup(l layout, file string) (out BackedUp, err error) {
	if _, err := os.Lstat(file); !errors.Is(err, fs.ErrNotExist) {
		return out, fmt.Errorf("%s: %w", file, errors.Join(err, fs.ErrExist))
	}
	if _, err := os.Stat(l.db()); errors.Is(err, fs.ErrNotExist) {
		return out, fmt.Errorf("%w: it holds no member", ErrForeignDataDir)
	}
	lock, err := shareDataDir(l)
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	work, err := os.MkdirTemp(filepath.Dir(file), filepath.Base(file)+".tmp-")
	if err != nil {
		return out, fmt.Errorf("create working directory: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(work)) }()
	store, err := copyCheckpoint(l.db(), filepath.Join(work, "db"))
	if err != nil {
		return out, directoryError(err)
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	if out.Replayed, err = replayWAL(l, store); err != nil {
		return out, directoryError(err)
	}
	out.Snapshot, err = WriteSnapshot(file, 0, func(w io.Writer) error {
		snapshot, err := store.Snapshot()
		if err != nil {
			return err
		}
		return writeHashed(w, snapshot)
	})
	return out, err
}

// shareDataDir takes a shared lock, which fails while a member runs and keeps one from starting. It writes nothing, so
// a directory without a lock file, on which no member has run, stays unlocked.
func shareDataDir(l layout) (io.Closer, error) {
	f, err := os.Open(l.lock())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return io.NopCloser(nil), nil
	case err != nil:
		return nil, fmt.Errorf("lock data directory: %w", err)
	}
	if err := disk.TryLock(f, false); err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("%w: a process has %s open; stop it, or use \"latchkey snapshot save\"", ErrDataDirInUse, l.root)
	}
	return &dirLock{file: f}, nil
}

// copyCheckpoint opens a copy: replaying writes to it.
func copyCheckpoint(from, to string) (*checkpoint.Store, error) {
	src, err := os.Open(from)
	if err != nil {
		return nil, err
	}
	dst, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, errors.Join(err, src.Close())
	}
	_, err = io.Copy(dst, src)
	if err := errors.Join(err, dst.Close(), src.Close()); err != nil {
		return nil, fmt.Errorf("copy checkpoint: %w", err)
	}
	return checkpoint.Open(to)
}

// replayWAL applies and saves all entries above the checkpoint. The stored commit index is written without a sync and
// reaches a follower late, so an entry above it may have been acknowledged.
func replayWAL(l layout, store *checkpoint.Store) (replayed int, err error) {
	meta := store.Meta()
	log, err := wal.Inspect(wal.Config{
		FS: disk.ReadOnly(), Dir: l.wal(), Identity: wal.Identity{ClusterID: meta.ClusterID, MemberID: meta.MemberID},
	})
	if err != nil {
		return 0, err
	}
	rec := recoveredLog(meta, log.Recovery)
	if !rec.Continues() {
		if log.Base.Index > meta.Index {
			return 0, gapError(log.Base.Index, meta.Index)
		}
		return 0, nil // a snapshot from the leader has just been installed
	}
	m, err := store.Load(StateConfig())
	if err != nil {
		return 0, err
	}
	if err := applyAll(m, rec); err != nil {
		return 0, fmt.Errorf("%w: %w", ErrDamagedDataDir, err)
	}
	index, _ := m.Applied()
	return int(index - meta.Index), store.Save(m.TakeChanges(), replica.ConfState(m.Voters()))
}
