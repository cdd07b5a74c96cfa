package checkpoint

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"

	bolt "go.etcd.io/bbolt"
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

	writtenBefore int64 // what the database had written when the snapshot began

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
	tx, err := f.db.begin(false)
	if err != nil {
		return nil, errors.Join(s.noteDamage(f, err), s.release(f))
	}
	snapshot := &Snapshot{store: s, file: f, tx: tx, size: tx.Size(), meta: s.meta, writtenBefore: f.db.written()}
	head := headWriter(make([]byte, 0, 2*f.db.pageBytes))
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
	_, err := backgroundScanner.verifyRows(snapshotPages{s}, l)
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
		err = errors.Join(err, s.file.db.end(s.tx), s.store.release(s.file))
	}
	s.tx, s.pages, s.temp = nil, nil, ""
	return err
}
