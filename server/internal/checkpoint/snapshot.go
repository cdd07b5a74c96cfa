package checkpoint

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	bolt "go.etcd.io/bbolt"

	"github.com/latchkey-go/latchkey/server/internal/disk"
)

const (
	// Open snapshots may keep pinnedBytesMin, or one part in pinnedShare of a larger file, from being reused. Beyond
	// that they are spilled, and a Save waits for the spill only if they keep twice that part.
	pinnedBytesMin = 4 << 20
	pinnedShare    = 8

	// spillPattern names the temporary file of a snapshot, in the checkpoint's directory.
	spillPattern = "spill-*.tmp"
)

// errSnapshotClosed is what a read returns after Close.
var errSnapshotClosed = errors.New("the snapshot is closed")

// Snapshot is a verified, consistent copy of a checkpoint, to be written out while Saves go on. Close may be called
// during WriteTo, which then fails.
//
// It starts as a read transaction, which costs nothing but keeps bbolt from reusing pages. Before that makes the file
// grow or a Save wait, the store spills the snapshot to a temporary file. So its reader may be as slow as it likes.
type Snapshot struct {
	store *Store
	file  *file
	meta  Meta
	size  int64
	head  []byte // the two meta pages of the transaction; later ones overwrite those in the file

	spillStarted bool           // protected by Store.mu
	spilling     sync.WaitGroup // added to with Store.mu held, while the snapshot has its transaction

	mu    sync.Mutex // protects the fields below; held over reads of the disk, never over a write to the reader
	tx    *bolt.Tx   // nil once spilled or closed
	pages *os.File   // the checkpoint, or else the temporary file
	temp  string     // the temporary file, if it could not be removed while open
	err   error      // why it cannot be read any more
}

// Snapshot begins a copy of what the last Save made durable, after an Unpack. It reads every row, and returns
// ErrDamaged if the file is corrupt. The caller closes the snapshot.
func (s *Store) Snapshot() (*Snapshot, error) {
	snapshot, err := s.beginSnapshot()
	if err == nil {
		if err = snapshot.verify(); err != nil {
			err = errors.Join(s.noteDamage(snapshot.file, err), snapshot.Close())
		}
	}
	if err != nil {
		return nil, fmt.Errorf("snapshot of checkpoint %s: %w", s.path, err)
	}
	return snapshot, nil
}

func (s *Store) beginSnapshot() (*Snapshot, error) {
	if err := s.Damage(); err != nil {
		return nil, err
	}
	defer s.suspendRuns()()
	if err := s.unpack(); err != nil {
		return nil, err
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	f, err := s.acquire()
	if err != nil {
		return nil, err
	}
	tx, err := f.db.Begin(false)
	if err != nil {
		return nil, errors.Join(err, s.release(f))
	}
	snapshot := &Snapshot{store: s, file: f, tx: tx, size: tx.Size(), meta: s.meta}
	head := headWriter(make([]byte, 0, 2*f.db.Info().PageSize))
	if _, err := tx.WriteTo(&head); len(head) < cap(head) {
		return nil, errors.Join(err, snapshot.Close())
	}
	snapshot.head = head
	if snapshot.pages, err = os.Open(s.path); err != nil {
		return nil, errors.Join(err, snapshot.Close())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	f.snapshots = append(f.snapshots, snapshot)
	return snapshot, nil
}

// headWriter keeps as many bytes as its capacity, and refuses the rest.
type headWriter []byte

func (w *headWriter) Write(p []byte) (int, error) {
	n := min(len(p), cap(*w)-len(*w))
	if *w = append(*w, p[:n]...); n < len(p) {
		return n, io.ErrShortWrite
	}
	return n, nil
}

func (s *Snapshot) verify() error {
	l, ok := readLayout(s.head)
	if !ok {
		return fmt.Errorf("invalid meta page: %w", ErrDamaged)
	}
	_, err := verifyRows(snapshotPages{s}, l)
	if errors.Is(err, ErrForeign) { // it was this member's when it was opened
		err = fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return cmp.Or(s.err, err) // a failed spill says nothing about the checkpoint
}

// snapshotPages reads a snapshot's pages wherever they are. The two meta pages are not the snapshot's.
type snapshotPages struct{ *Snapshot }

func (s snapshotPages) ReadAt(p []byte, offset int64) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return 0, s.err
	}
	return s.pages.ReadAt(p, offset)
}

// Meta returns the point of the log that the copy is at.
func (s *Snapshot) Meta() Meta { return s.meta }

// Size is the number of bytes that WriteTo writes.
func (s *Snapshot) Size() int64 { return s.size }

// WriteTo writes the copy: a file that Install takes, and etcdutl too.
func (s *Snapshot) WriteTo(w io.Writer) (int64, error) {
	head := int64(len(s.head))
	n, err := io.CopyN(w, io.MultiReader(bytes.NewReader(s.head), io.NewSectionReader(snapshotPages{s}, head, s.size-head)), s.size)
	if err != nil {
		return n, fmt.Errorf("copy checkpoint %s: %w", s.store.path, err)
	}
	return n, nil
}

// Close ends the copy. Closing twice is fine.
func (s *Snapshot) Close() error {
	defer s.spilling.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = cmp.Or(s.err, errSnapshotClosed)
	return s.release()
}

// release ends the transaction and closes the file that the pages are read from. mu is held.
func (s *Snapshot) release() (err error) {
	if s.pages != nil {
		err = s.pages.Close()
	}
	if s.temp != "" {
		err = errors.Join(err, os.Remove(s.temp))
	}
	if s.tx != nil {
		s.store.mu.Lock()
		s.file.snapshots = slices.DeleteFunc(s.file.snapshots, func(other *Snapshot) bool { return other == s })
		s.store.mu.Unlock()
		err = errors.Join(err, s.tx.Rollback(), s.store.release(s.file))
	}
	s.tx, s.pages, s.temp = nil, nil, ""
	return err
}

// spillSnapshots ends the transactions of the open snapshots if they keep too many pages from being reused, or if the
// next write may have to enlarge the mapping, for which bbolt waits until no transaction is left. writing is held.
func (s *Store) spillSnapshots() {
	s.mu.Lock()
	snapshots := slices.Clone(s.file.snapshots)
	s.mu.Unlock()
	if len(snapshots) == 0 {
		return
	}
	size, _ := s.Size()
	pinned := int64(s.file.db.Stats().PendingPageN) * int64(s.file.db.Info().PageSize)
	switch {
	case pinned > max(pinnedBytesMin, 2*size/pinnedShare) || size > s.mapped/2:
		for _, snapshot := range snapshots {
			snapshot.spill()
		}
	case pinned > max(pinnedBytesMin, size/pinnedShare):
		s.startSpills()
	}
}

// startSpills spills the open snapshots in the background, since copying a large file takes seconds.
func (s *Store) startSpills() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, snapshot := range s.file.snapshots {
		if !snapshot.spillStarted {
			snapshot.spillStarted = true
			snapshot.spilling.Go(snapshot.spill)
		}
	}
}

// spill moves the snapshot to a temporary file. If that fails, the snapshot fails and the store is unharmed.
func (s *Snapshot) spill() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.tx == nil {
		return
	}
	dir := filepath.Dir(s.store.path)
	var temp *os.File
	err := disk.CheckRoom(dir, s.size, dir)
	if err == nil {
		temp, err = os.CreateTemp(dir, spillPattern)
	}
	if err == nil {
		_, err = s.tx.WriteTo(temp)
	}
	err = errors.Join(err, s.release())
	if s.pages = temp; temp != nil && os.Remove(temp.Name()) != nil { // Windows does not remove an open file
		s.temp = temp.Name()
	}
	if err != nil {
		s.err = fmt.Errorf("the reader is slow, and the snapshot cannot be moved to a temporary file: %w", errors.Join(err, s.release()))
	}
}

// removeSpills removes the temporary files that a crash has left in dir.
func removeSpills(dir string) {
	names, _ := fs.Glob(os.DirFS(dir), spillPattern) // the pattern is valid
	for _, name := range names {
		_ = os.Remove(filepath.Join(dir, name)) // the next start tries again
	}
}
