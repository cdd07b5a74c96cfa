package datadir

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/latchkey-go/latchkey/internal/symptom"
	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// Errors of a snapshot file, each wrapped with what to do about it.
var (
	// ErrDamagedSnapshot: the file is corrupt.
	ErrDamagedSnapshot = errors.New("snapshot is damaged")
	// ErrNotSnapshot: the file is not a snapshot of etcd or Latchkey, or has an unsupported version.
	ErrNotSnapshot = errors.New("not a snapshot")
	// ErrSnapshotUnhashed: the file does not end in a hash, as a snapshot does.
	ErrSnapshotUnhashed = errors.New("snapshot has no hash")
	// ErrSnapshotInUse: a running member has the file open.
	ErrSnapshotInUse = errors.New("database file is in use")
)

// openSnapshot opens a snapshot, with errors of this package.
func openSnapshot(path string, needHash bool) (*checkpoint.Source, error) {
	src, err := checkpoint.OpenSource(path, needHash)
	switch {
	case errors.Is(err, checkpoint.ErrNoHash):
		err = fmt.Errorf("%w: %w; use skip-hash-check for a plain database file", ErrSnapshotUnhashed, err)
	case errors.Is(err, checkpoint.ErrDamaged):
		err = fmt.Errorf("%w: %w; take another one", ErrDamagedSnapshot, err)
	case errors.Is(err, checkpoint.ErrForeign):
		err = fmt.Errorf("%w: %w", ErrNotSnapshot, err)
	case errors.Is(err, checkpoint.ErrInUse):
		err = fmt.Errorf("%w: %w; stop the member, or take a snapshot of it", ErrSnapshotInUse, err)
	}
	return src, err
}

// ReadSnapshot verifies a snapshot file and describes it.
func ReadSnapshot(path string, needHash bool) (checkpoint.About, error) {
	src, err := openSnapshot(path, needHash)
	if err != nil {
		return checkpoint.About{}, err
	}
	return src.About(), src.Close()
}

// partSuffix is on the name of a snapshot that is not complete.
const partSuffix = ".part"

// WriteSnapshot writes what fill produces to a temporary file, syncs and verifies it, and renames it to path. It refuses
// a snapshot whose revision is below least.
func WriteSnapshot(path string, least int64, fill func(w io.Writer) error) (info checkpoint.About, err error) {
	err = writeVerified(path, fill, func(part string) (err error) {
		info, err = ReadSnapshot(part, true)
		if err == nil && info.Revision < least {
			return fmt.Errorf("%w: it has revision %d, and the cluster had reached %d", symptom.ErrNotCurrent, info.Revision, least)
		}
		return err
	})
	if err != nil {
		return checkpoint.About{}, err
	}
	return info, nil
}

// WriteBackup writes the checkpoint of a running member as a snapshot file, as WriteSnapshot does. When ctx ends the
// checkpoint is released, even if a write hangs.
func (d *Dir) WriteBackup(ctx context.Context, path string) error {
	snapshot, err := d.Checkpoint.Snapshot()
	if err != nil {
		return err
	}
	release := func() { _ = snapshot.Close() } // it is only read
	defer release()
	defer context.AfterFunc(ctx, release)()
	if err := disk.CheckRoom(filepath.Dir(path), snapshot.Size()+sha256.Size, d.layout.root); err != nil {
		return err
	}
	return writeVerified(path, func(w io.Writer) error { return writeHashed(w, snapshot) }, checkpoint.VerifySnapshot)
}

func writeVerified(path string, fill func(w io.Writer) error, verify func(part string) error) error {
	part := path + partSuffix
	_ = os.Remove(part) // a leftover would keep its permissions, or be a link to the file that is to stay
	f, err := os.OpenFile(part, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("create snapshot: %w", err)
	}
	err = errors.Join(writeSynced(f, fill), f.Close())
	if err == nil {
		err = verify(part)
	}
	if err == nil {
		err = os.Rename(part, path)
	}
	if err != nil {
		_ = os.Remove(part) // the first error is the one to report
		return err
	}
	dir := disk.DirOf(path)
	disk.SyncParents(disk.OS(), dir) // a backup's directory may be new
	return disk.OS().SyncDir(dir)
}

// writeHashed writes a snapshot and its hash, and closes it.
func writeHashed(w io.Writer, snapshot *checkpoint.Snapshot) error {
	sum := sha256.New()
	_, err := snapshot.WriteTo(io.MultiWriter(w, sum))
	if err == nil {
		_, err = w.Write(sum.Sum(nil))
	}
	return errors.Join(err, snapshot.Close())
}
