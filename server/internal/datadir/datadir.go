package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// layout names the files of a data directory. It is etcd's layout.
type layout struct{ root string }

// dir is the directory that holds the files below. It is not root if that has ".." after a link.
func (l layout) dir() string { return filepath.Clean(l.root) }

func (l layout) member() string   { return filepath.Join(l.root, "member") }
func (l layout) wal() string      { return filepath.Join(l.member(), "wal") }
func (l layout) snap() string     { return filepath.Join(l.member(), "snap") }
func (l layout) db() string       { return filepath.Join(l.snap(), "db") }
func (l layout) lock() string     { return filepath.Join(l.root, "LOCK") }
func (l layout) staging() string  { return filepath.Join(l.root, "member.new") }
func (l layout) received() string { return filepath.Join(l.snap(), "received") }

// Errors of a data directory, each wrapped with what to do about it.
var (
	// ErrDataDirInUse: another process has the directory open.
	ErrDataDirInUse = errors.New("data directory is in use")
	// ErrForeignDataDir: the directory holds something other than this member.
	ErrForeignDataDir = errors.New("data directory is not this member's")
	// ErrDamagedDataDir: the directory's files are corrupt or inconsistent.
	ErrDamagedDataDir = errors.New("data directory is damaged")
	// ErrRemoved: the directory is that of a member that was removed from its cluster.
	ErrRemoved = errors.New("the member has been permanently removed from the cluster")
)

// dirLock is the lock of a data directory.
type dirLock struct{ file *os.File }

// Close releases the lock.
func (l *dirLock) Close() error { return disk.CloseLocked(l.file) }

// lockDataDir locks the directory against other processes until the result is closed.
func lockDataDir(l layout) (*dirLock, error) {
	if err := os.MkdirAll(l.root, 0o700); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	f, err := os.OpenFile(l.lock(), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock data directory: %w", err)
	}
	if err := disk.TryLock(f, true); err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("%w: another process has %s open; stop it or choose another data-dir", ErrDataDirInUse, l.root)
	}
	return &dirLock{file: f}, nil
}

// syncFound makes the checkpoint and the names in the directory durable. The last process may have died between a change
// and its sync, and a power cut must not undo what this one relies on. wal.Open does the same for the WAL.
func (l layout) syncFound(files disk.FS) error {
	disk.SyncParents(files, l.dir())
	if _, err := os.Readlink(l.dir()); err == nil {
		_ = files.SyncDir(filepath.Dir(l.dir())) // the link may be on another file system, even one that cannot sync
	}
	var results []error
	if info, err := os.Stat(l.db()); err == nil && info.Mode().IsRegular() {
		results = append(results, syncFile(files, l.db()))
	}
	for _, dir := range []string{l.snap(), l.member(), l.dir()} {
		results = append(results, files.SyncDir(dir))
	}
	for _, err := range results {
		// Recovery reports a missing or inaccessible file if it needs that file.
		if err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, os.ErrPermission) {
			return fmt.Errorf("sync data directory: %w", err)
		}
	}
	return nil
}

func syncFile(files disk.FS, path string) error {
	f, err := files.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// Seed is what the directory of a new member is created from.
type Seed struct {
	Identity wal.Identity
	Members  []state.Member
	// Joining is set for a member of a running cluster. It starts with an empty WAL and gets a snapshot from the leader.
	Joining bool
	// Founded is set for a founder whose cluster already runs without it.
	Founded bool
	// Record has the identity of the cluster that the member joins, or says that it was restored.
	Record identity.Record
}

// makeMember creates a member's directory; create writes the checkpoint at path and syncs it. All founders compute the
// same first state, applied index 1 with themselves as voters, so it needs no entry. The directory is built at staging
// and then renamed, so a crash leaves nothing that a later start would take for a member.
func makeMember(l layout, staging string, seed Seed, create func(path string, m checkpoint.Meta) error) error {
	id := seed.Identity
	meta := checkpoint.Meta{ConfState: &raftpb.ConfState{}, ClusterID: id.ClusterID, MemberID: id.MemberID}
	if !seed.Joining {
		meta.Index, meta.Term = identity.BootIndex, identity.BootTerm
		for _, m := range seed.Members {
			meta.ConfState.Voters = append(meta.ConfState.Voters, m.ID)
		}
	}
	if err := errors.Join(os.RemoveAll(l.staging()), os.RemoveAll(l.restoring())); err != nil {
		return fmt.Errorf("remove incomplete member directory: %w", err)
	}
	snap := filepath.Join(staging, "snap")
	if err := create(filepath.Join(snap, "db"), meta); err != nil {
		return fmt.Errorf("create checkpoint: %w", err)
	}
	if seed.Record.ID != 0 || seed.Record.Advance {
		if err := writeIdentity(staging, seed.Record); err != nil {
			return fmt.Errorf("create identity file: %w", err)
		}
	}
	log, err := wal.Create(wal.Config{Dir: filepath.Join(staging, "wal"), Identity: id}, wal.Base{Index: meta.Index, Term: meta.Term})
	if err != nil {
		return fmt.Errorf("create WAL: %w", err)
	}
	if err := errors.Join(log.Close(), disk.OS().SyncDir(snap), disk.OS().SyncDir(staging)); err != nil {
		return fmt.Errorf("sync new member directory: %w", err)
	}
	if err := os.Rename(staging, l.member()); err != nil {
		return fmt.Errorf("rename member directory: %w", err)
	}
	return disk.OS().SyncDir(l.dir())
}
