package datadir

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Founder is one member of a new cluster, as its flags describe it.
type Founder struct {
	Name                  string
	PeerURLs              []string
	InitialCluster, Token string
}

// Founders computes the ids of the new cluster that a founder describes.
type Founders func(Founder) (Seed, error)

// RestoreConfig says which snapshot to restore, where, and for which member.
type RestoreConfig struct {
	Snapshot string
	NeedHash bool
	Path     string
	Member   Founder
	Founders Founders
	// Bump is added to the snapshot's revision. From DefaultBumpRevision on, the first leader raises it further.
	Bump int64

	claimed bool // the caller has locked Path, which holds no member
}

// Restored describes a restored directory.
type Restored struct {
	Seed
	checkpoint.Imported
	Snapshot        checkpoint.About
	SnapshotMembers []state.Member
	Size            state.Size
}

// Restore creates a member in an empty directory from a snapshot. After an error or a crash there is no member.
func Restore(c RestoreConfig) (out Restored, err error) {
	src, err := openSnapshot(c.Snapshot, c.NeedHash)
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, src.Close()) }()
	if err := src.CheckVersion(); err != nil {
		return out, fmt.Errorf("%w: %w", ErrNotSnapshot, err)
	}
	out.Snapshot = src.About()
	out.SnapshotMembers = src.Members()
	advance := c.Bump >= DefaultBumpRevision
	if c.Bump, err = restoreBump(out.Snapshot.Revision, c.Bump, time.Now()); err != nil {
		return out, err
	}
	c.Member.Token += restoredToken(out.Snapshot, c.Bump)
	if out.Seed, err = c.Founders(c.Member); err != nil {
		return out, err
	}
	out.Record.Advance = advance
	dir := layout{root: c.Path}
	if !c.claimed {
		var lock *dirLock
		if lock, err = claimEmptyDir(dir); err != nil {
			return out, err
		}
		defer func() { err = errors.Join(err, lock.Close()) }()
	}
	err = makeMember(dir, dir.restoring(), out.Seed, func(path string, m checkpoint.Meta) (err error) {
		if out.Imported, err = src.Import(path, checkpoint.ImportConfig{Meta: m, Members: out.Members, Bump: c.Bump}); err == nil {
			out.Size, err = loadedSize(path)
		}
		return err
	})
	if err != nil {
		return out, errors.Join(err, dir.markRestoring())
	}
	if c.Bump > 0 {
		out.Size.History = 0 // it is compacted, and removed after the first start
	}
	return out, nil
}

// restoringPrefix begins the name of a directory that exists only until a restore is complete. The manual's procedure
// creates one too.
const restoringPrefix = "restoring."

// restoring is where Restore builds the member's directory.
func (l layout) restoring() string { return filepath.Join(l.root, restoringPrefix+"member") }

// markRestoring frees the space of an unfinished restore, and leaves an empty directory that shows it.
func (l layout) markRestoring() error {
	if err := os.RemoveAll(l.restoring()); err != nil {
		return err
	}
	return disk.OS().MkdirAll(l.restoring())
}

// restoreRemains returns the path of something that an unfinished restore has left in the directory, or "".
func (l layout) restoreRemains() string {
	entries, _ := os.ReadDir(l.root) // opening the member reports an unreadable directory
	for _, e := range entries {
		path := filepath.Join(l.root, e.Name())
		if path == l.spool() || e.IsDir() && strings.HasPrefix(e.Name(), restoringPrefix) {
			return path
		}
	}
	return ""
}

// spool is where a snapshot that arrives as a stream is kept during its restore. A container may have no other place to write.
func (l layout) spool() string { return filepath.Join(l.root, "snapshot.received") }

// RestoreFrom is Restore for a snapshot that is read from r, not from c.Snapshot.
func RestoreFrom(r io.Reader, c RestoreConfig) (out Restored, err error) {
	dir := layout{root: c.Path}
	lock, err := claimEmptyDir(dir)
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, removeDurably(disk.OS(), dir.spool()), lock.Close()) }()
	f, err := os.OpenFile(dir.spool(), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return out, fmt.Errorf("receive snapshot: %w", err)
	}
	size, err := io.Copy(f, r)
	if err := errors.Join(err, f.Close()); err != nil {
		return out, fmt.Errorf("receive snapshot: %w", err)
	}
	if size == 0 {
		return out, fmt.Errorf("%w: the input is empty", ErrNotSnapshot)
	}
	c.Snapshot = dir.spool()
	c.claimed = true
	return Restore(c)
}

// restoredToken makes the cluster id depend on the snapshot and the bump.
func restoredToken(a checkpoint.About, bump int64) string {
	b := binary.BigEndian.AppendUint64(nil, a.Digest)
	b = binary.BigEndian.AppendUint64(b, uint64(a.Revision))
	b = binary.BigEndian.AppendUint64(b, uint64(bump))
	return fmt.Sprintf("/restored/%x", b)
}

// claimEmptyDir locks a data directory that is empty, apart from a disposable seed, the leftovers of an interrupted
// restore, filesLostMarker, generated certificates and lost+found. From then on no empty cluster is founded there.
func claimEmptyDir(l layout) (*dirLock, error) {
	if err := disk.OS().MkdirAll(l.root); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	disk.SyncParents(disk.OS(), l.dir())
	lock, err := lockDataDir(l)
	if err != nil {
		return nil, err
	}
	if err := discardIfDisposable(l); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	entries, err := os.ReadDir(l.root)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("read data directory: %w", err), lock.Close())
	}
	if others := l.unrelated(entries); len(others) > 0 {
		err := fmt.Errorf("%w: %s is not empty, it has %s; move that out of it, or choose another data-dir", ErrForeignDataDir, l.root, firstNames(others))
		return nil, errors.Join(err, lock.Close())
	}
	if err := errors.Join(os.RemoveAll(l.spool()), l.markRestoring()); err != nil {
		return nil, errors.Join(fmt.Errorf("prepare data directory: %w", err), lock.Close())
	}
	return lock, nil
}

// unrelated returns the names among the directory's entries that an empty data directory does not have.
func (l layout) unrelated(entries []os.DirEntry) (names []string) {
	known := []string{"fixtures", "lost+found"}
	for _, path := range []string{l.lock(), l.staging(), l.restoring(), l.spool(), l.filesLostMarker()} {
		known = append(known, filepath.Base(path))
	}
	for _, e := range entries {
		if !slices.Contains(known, e.Name()) {
			names = append(names, e.Name())
		}
	}
	return names
}

// loadedSize checks that a member will be able to start on a checkpoint, and returns the size of its data.
func loadedSize(path string) (size state.Size, err error) {
	s, err := checkpoint.Open(path)
	if err != nil {
		return size, err
	}
	m, err := s.Load(StateConfig())
	if err == nil {
		size = m.Size()
	}
	return size, errors.Join(err, s.Close())
}
