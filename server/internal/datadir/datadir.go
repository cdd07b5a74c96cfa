package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// layout names the files of a data directory. It is etcd's layout.
type layout struct{ root string }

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
	// ErrForeignDataDir: the directory holds something else than this member.
	ErrForeignDataDir = errors.New("data directory is not this member's")
	// ErrDamagedDataDir: the directory's files contradict themselves.
	ErrDamagedDataDir = errors.New("data directory is damaged")
	// ErrRemoved: the directory is that of a member which was removed from its cluster.
	ErrRemoved = errors.New("the member has been permanently removed from the cluster")
)

// lockDataDir locks the directory against other processes until the returned file is closed.
func lockDataDir(l layout) (*os.File, error) {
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
	return f, nil
}

// Seed is what the directory of a new member is created from.
type Seed struct {
	Identity wal.Identity
	Members  []state.Member
	// Joining is set for a member of a running cluster. It starts with an empty WAL and gets a snapshot from the leader.
	Joining bool
}

func bootstrap(l layout, seed Seed) error {
	create := func(path string, m checkpoint.Meta) error { return checkpoint.Create(path, m, seed.Members) }
	if seed.Joining {
		return makeMemberAt(l, seed.Identity, &raftpb.ConfState{}, wal.Base{}, create)
	}
	return makeMember(l, seed.Identity, seed.Members, create)
}

// makeMember creates the directory of a founding member. All founders compute the same first state, applied index 1
// with themselves as voters, so it needs no entry. create writes the checkpoint at path and syncs it.
func makeMember(l layout, id wal.Identity, members []state.Member, create func(path string, m checkpoint.Meta) error) error {
	conf := &raftpb.ConfState{}
	for _, m := range members {
		conf.Voters = append(conf.Voters, m.ID)
	}
	return makeMemberAt(l, id, conf, wal.Base{Index: bootIndex, Term: bootTerm}, create)
}

// makeMemberAt is makeMember with raft's configuration and the base of the WAL. The directory is built under another
// name and then renamed, so a crash leaves nothing that a later start would take for a member.
func makeMemberAt(l layout, id wal.Identity, conf *raftpb.ConfState, base wal.Base, create func(path string, m checkpoint.Meta) error) error {
	if err := os.RemoveAll(l.staging()); err != nil {
		return fmt.Errorf("remove half-made member: %w", err)
	}
	fresh := layoutAt(l.staging())
	for _, dir := range []string{fresh.wal, fresh.snap} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("create member directory: %w", err)
		}
	}
	meta := checkpoint.Meta{
		Index: base.Index, Term: base.Term, ConfState: conf,
		ClusterID: id.ClusterID, MemberID: id.MemberID,
	}
	if err := create(filepath.Join(fresh.snap, "db"), meta); err != nil {
		return fmt.Errorf("create checkpoint: %w", err)
	}
	log, err := wal.Create(wal.Config{FS: disk.OS(), Dir: fresh.wal, Identity: id}, base)
	if err != nil {
		return fmt.Errorf("create log: %w", err)
	}
	if err := log.Close(); err != nil {
		return fmt.Errorf("close new log: %w", err)
	}
	for _, dir := range []string{fresh.snap, l.staging()} {
		if err := disk.OS().SyncDir(dir); err != nil {
			return fmt.Errorf("sync new member directory: %w", err)
		}
	}
	if err := os.Rename(l.staging(), l.member()); err != nil {
		return fmt.Errorf("name member directory: %w", err)
	}
	return disk.OS().SyncDir(l.root)
}

// bootIndex and bootTerm are where every new cluster's log begins.
const (
	bootIndex = 1
	bootTerm  = 1
)

type freshDirs struct{ wal, snap string }

func layoutAt(member string) freshDirs {
	return freshDirs{wal: filepath.Join(member, "wal"), snap: filepath.Join(member, "snap")}
}
