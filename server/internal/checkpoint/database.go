package checkpoint

import (
	"errors"
	"os"
	"sync/atomic"

	bolt "go.etcd.io/bbolt"

	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// growBytes is how far a file is extended beyond its last page. With bbolt's 16 MiB, an empty store would exceed the size
// that a Defragment promises.
const growBytes = 8 << 20

// database is a bbolt database whose lock ends with Close. Its transactions are in transaction.go.
type database struct {
	*bolt.DB
	locked    *os.File // owned by bbolt
	mapped    int64    // the least size of the mapping
	pageBytes int      // Info reads from the mapping, so it may be called only under guard

	committed atomic.Int64 // the id of the last transaction that is known to be in the file
	stuck     atomic.Bool  // bbolt has panicked with a lock held
}

// openDB opens a database and calls prepare, under guard. After an error the database is closed.
func openDB(path string, o *bolt.Options, prepare func(*database) error) (*database, error) {
	db := &database{mapped: int64(o.InitialMmapSize)}
	withFile := *o
	withFile.OpenFile = db.openFile
	withFile.Logger = newCommitAborter()
	err := guard(func() (err error) {
		if db.DB, err = bolt.Open(path, fileMode, &withFile); err != nil {
			return openError(err)
		}
		db.AllocSize = growBytes
		db.pageBytes = db.Info().PageSize
		allowReadAhead(db.DB, db.mapped)
		return prepare(db)
	})
	switch {
	case err != nil && db.DB != nil:
		err = errors.Join(err, db.Close())
	case panicked(err):
		err = errors.Join(err, disk.CloseLocked(db.locked))
	}
	return db, err
}

// openFile keeps the first file that bbolt opens, which is the one that it locks. It opens others to copy the database.
func (db *database) openFile(name string, flag int, mode os.FileMode) (*os.File, error) {
	f, err := os.OpenFile(name, flag, mode)
	if db.locked == nil {
		db.locked = f
	}
	return f, err
}

// Close releases the lock and closes the database. bbolt itself unlocks only a writable one; see [disk.Unlock].
func (db *database) Close() error {
	if db.stuck.Load() { // bbolt's Close would wait forever, so the mapping stays
		return disk.CloseLocked(db.locked)
	}
	var err error
	if db.IsReadOnly() {
		err = disk.Unlock(db.locked)
	}
	return errors.Join(err, db.DB.Close())
}

// written returns the bytes of all pages that were written since the database was opened.
func (db *database) written() int64 { return db.Stats().TxStats.PageAlloc }
