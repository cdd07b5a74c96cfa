package checkpoint

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	bolt "go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

var (
	// ErrDamaged: the file is not what was written. The member has to be rebuilt from another one or from a backup.
	ErrDamaged = errors.New("file is corrupt")
	// ErrForeign: the file is not of this program, format, cluster or point of the log.
	ErrForeign = errors.New("incompatible file")
	// ErrInUse: another process has the file open.
	ErrInUse = errors.New("in use by another process")
	// ErrClosed: the store is closed, or has failed.
	ErrClosed = errors.New("checkpoint is closed")
)

const (
	fileMode = 0o600

	lockTimeout = time.Second
)

// Meta says whose state a checkpoint holds and at which point of the log.
type Meta struct {
	Index, Term         uint64 // of the last entry applied
	ConfState           *raftpb.ConfState
	ClusterID, MemberID uint64
}

// Store is an open checkpoint. All methods are safe for concurrent use; Save, Install and Close wait for each other.
// Load, Save and Install concern one machine, so their order is the business of the goroutine that saves it.
type Store struct {
	// Immutable.
	path    string
	options *bolt.Options // also of an installed file
	log     *slog.Logger
	damaged wakeup.Signal // a read has found corruption

	// Only tests replace these.
	files disk.FS                                            // syncs and renames a file that takes this one's place
	room  func(dir string, size int64, dataDir string) error // disk.CheckRoom

	defragmenting sync.Mutex // held by Defragment, and taken before writing

	writing sync.Mutex   // held by Save, Install and Close
	failed  error        // of the Save that failed, or ErrClosed; protected by writing
	arena   arena        // of the Save under way, protected by writing
	step    func(string) // tests look at the directory between the steps of an Install, Defragment, Unpack or spill; nil otherwise

	// Protected by writing.
	unpacking int // calls that need a file without runs, so that Save makes none
	runs      runSet
	removals  removalQueue
	copying   *rowCopy // of the Defragment under way, or nil

	mu   sync.Mutex // protects what follows, and is never held over I/O; a change needs writing too, so either allows a read
	file *file      // nil when closed
	meta Meta
	pos  position
}

// file is an open database. Readers hold it open when an Install, a Defragment or Close has taken it out of the store.
type file struct {
	db *database

	// Protected by Store.mu.
	refs      int         // the store's own is one
	snapshots []*Snapshot // those that have a transaction, oldest first
	damage    error       // the first corruption that a read has found
	replacing bool        // an Install or a Defragment gives, or has given, the file's name to another
}

// Create makes a checkpoint of an empty store at path, which must not exist, with the directories above it. It is durable
// when Create returns, but for its name; after an error nothing is left. A crash may leave a part of it, so the caller
// builds it in a directory that it renames afterwards.
func Create(path string, m Meta, members []state.Member) error {
	empty := state.New(state.Config{})
	p := position{index: m.Index, term: m.Term, revision: empty.Revision(), compact: empty.CompactRevision()}
	return build(path, func(db *database) error {
		return db.update(func(tx *bolt.Tx) error {
			w := writer{tx: tx, pos: &p}
			w.initialize(m, members)
			w.finish()
			return w.err
		})
	})
}

// build makes a new file, which fill writes to.
func build(path string, fill func(*database) error) error {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s: %w", path, cmp.Or(err, fs.ErrExist))
	}
	if err := disk.OS().MkdirAll(filepath.Dir(path)); err != nil {
		return err
	}
	o := options()
	o.NoSync = true // until the end
	db, err := openDB(path, o, fill)
	if err == nil {
		err = errors.Join(db.Close(), syncFile(disk.OS(), path))
	}
	if err != nil {
		_ = os.Remove(path) // it may not have been created
	}
	return err
}

// Open opens the checkpoint at path. It reads the whole file and refuses one that is damaged, foreign or in use, with
// an error that wraps fs.ErrNotExist when there is none.
func Open(path string) (*Store, error) { return OpenForQuota(path, 0, silent) }

// OpenForQuota is Open for the life of a member, whose data may grow to quotaBytes, or without limit if that is negative.
// log gets the progress of each long verification and load.
func OpenForQuota(path string, quotaBytes int64, log *slog.Logger) (*Store, error) {
	o := options()
	o.InitialMmapSize = mapBytes(quotaBytes)
	s, err := openWith(path, o, log)
	if err == nil {
		removeTemporary(filepath.Dir(path))
	}
	return s, err
}

// removeTemporary removes the temporary files that a crash has left in dir.
func removeTemporary(dir string) {
	for _, pattern := range []string{spillPattern, defragPattern} {
		names, _ := fs.Glob(os.DirFS(dir), pattern) // the pattern is valid
		for _, name := range names {
			_ = os.Remove(filepath.Join(dir, name)) // the next start tries again
		}
	}
}

func openWith(path string, o *bolt.Options, log *slog.Logger) (*Store, error) {
	v, err := parallelScanner(log).verify(path)
	if err != nil {
		return nil, fmt.Errorf("open checkpoint %s: %w", path, err)
	}
	db, err := openDB(path, o, func(db *database) error {
		// Another process may have had it between the two.
		return db.view(func(tx *bolt.Tx) error {
			db.committed.Store(int64(tx.ID()))
			again, err := readRows(tx)
			if err == nil && again.position != v.position {
				err = fmt.Errorf("modified while it was verified: %w", ErrInUse)
			}
			return err
		})
	})
	if err != nil {
		return nil, fmt.Errorf("open checkpoint %s: %w", path, err)
	}
	return &Store{
		path: path, options: o, log: log, damaged: wakeup.New(), files: disk.OS(), room: disk.CheckRoom,
		meta: v.meta, pos: v.position, runs: v.runs, file: &file{db: db, refs: 1},
	}, nil
}

// Meta returns the point of the log that is durable, and whose checkpoint it is. The ConfState must not be written to.
func (s *Store) Meta() Meta {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.meta
}

// Size returns the bytes that the file uses and how many of them hold data; the rest is free for later Saves.
func (s *Store) Size() (total, inUse int64) {
	err := s.view(func(tx *bolt.Tx) error {
		stats := tx.DB().Stats()
		total = tx.Size()
		inUse = total - int64(stats.FreePageN+stats.PendingPageN)*int64(tx.DB().Info().PageSize)
		return nil
	})
	if err != nil {
		return 0, 0
	}
	return total, inUse
}

// Close closes the file when the last Snapshot of it is closed. It ends a Defragment. Closing twice is fine.
func (s *Store) Close() error {
	defer s.awaitDefragment()
	s.writing.Lock()
	defer s.writing.Unlock()
	s.mu.Lock()
	f := s.file
	s.file, s.failed = nil, cmp.Or(s.failed, ErrClosed)
	s.mu.Unlock()
	if f == nil {
		return nil
	}
	if err := s.release(f); err != nil {
		return fmt.Errorf("close checkpoint %s: %w", s.path, err)
	}
	return nil
}

// acquire keeps the present file open until release.
func (s *Store) acquire() (*file, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.file == nil {
		return nil, ErrClosed
	}
	s.file.refs++
	return s.file, nil
}

func (s *Store) release(f *file) error {
	s.mu.Lock()
	f.refs--
	last := f.refs == 0
	s.mu.Unlock()
	if last {
		return f.db.Close()
	}
	return nil
}

// view runs fn in a read transaction, under guard. A Save may have to wait for the transaction, and all other readers
// for that Save, so fn must not wait for a lock or for the network.
func (s *Store) view(fn func(tx *bolt.Tx) error) error {
	return s.viewAll(func(p pass) error { return fn(p.Tx) })
}

// viewAll is view for a function that visits all versions.
func (s *Store) viewAll(fn func(pass) error) error {
	f, err := s.acquire()
	if err != nil {
		return err
	}
	err = f.db.view(func(tx *bolt.Tx) error { return fn(pass{Tx: tx, file: f.db.locked}) })
	return errors.Join(s.noteDamage(f, err), s.release(f))
}

// noteDamage records err if it says that f is corrupt, and returns it.
func (s *Store) noteDamage(f *file, err error) error {
	if !errors.Is(err, ErrDamaged) {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if f.damage == nil {
		f.damage = err
		s.damaged.Notify()
	}
	return err
}

// Damage returns the corruption that a read has found since Open, or nil. It stays until an Install replaces the file.
// Meanwhile Snapshot and Scan return it; Save goes on, and Version, whose caller has checksums.
func (s *Store) Damage() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.file == nil {
		return nil
	}
	return s.file.damage
}

// Damaged returns a channel, for one receiver, that gets a value when Damage may have become an error.
func (s *Store) Damaged() <-chan struct{} { return s.damaged }

// options are those of a file that is written to. The freelist is not stored, so that no damaged list can give away
// pages that are in use; bbolt rebuilds it by a walk over the file that Open has just verified. Neither Save nor Open of
// 500,000 rows showed a difference to a stored list.
func options() *bolt.Options {
	return &bolt.Options{
		Timeout: lockTimeout, NoFreelistSync: true, FreelistType: bolt.FreelistMapType, PageSize: pageBytes, InitialMmapSize: mapBytes(0),
	}
}

// pageBytes is the size of a page in a new file; others keep theirs. bbolt makes a node and a system call for each page that
// it writes, and a checkpoint writes hundreds of rows side by side.
const pageBytes = 16 << 10

func openError(err error) error {
	switch {
	case errors.Is(err, berrors.ErrTimeout):
		return ErrInUse
	case errors.Is(err, berrors.ErrInvalid), errors.Is(err, berrors.ErrChecksum), errors.Is(err, berrors.ErrVersionMismatch):
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return err
}
