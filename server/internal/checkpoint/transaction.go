package checkpoint

import (
	"errors"
	"fmt"
	"io"
	"log"
	"strings"

	bolt "go.etcd.io/bbolt"
)

var errStuck = fmt.Errorf("an earlier transaction could not be begun or ended: %w", ErrDamaged)

// view runs fn in a read transaction, under guard.
func (db *database) view(fn func(*bolt.Tx) error) error { return db.transact(false, fn) }

// update runs fn in a write transaction, under guard, and commits it. After an error the caller must not write again.
//
// It does not use bbolt's Update, which rebuilds the freelist after a panic. That visits all pages on a goroutine of
// bbolt's, where a damaged one ends the process.
func (db *database) update(fn func(*bolt.Tx) error) error {
	return db.transact(true, func(tx *bolt.Tx) error {
		id := tx.ID()
		if err := fn(tx); err != nil {
			return err
		}
		if err := tx.Commit(); err != nil {
			return err
		}
		db.committed.Store(int64(id))
		return nil
	})
}

func (db *database) transact(writable bool, fn func(*bolt.Tx) error) error {
	tx, err := db.begin(writable)
	if err != nil {
		return err
	}
	err = guard(func() error { return fn(tx) })
	if failed := db.end(tx); err == nil {
		return failed
	}
	return err
}

// begin starts a transaction, which the caller must end.
func (db *database) begin(writable bool) (tx *bolt.Tx, err error) {
	want := db.committed.Load()
	if writable {
		want++
	}
	err = db.locking(func() (err error) {
		tx, err = db.Begin(writable)
		if err == nil {
			db.keepReadAhead(tx)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if int64(tx.ID()) < want { // bbolt has fallen back to the older meta page
		return nil, errors.Join(fmt.Errorf("the newer meta page is not valid: %w", ErrDamaged), db.end(tx))
	}
	return tx, nil
}

// keepReadAhead allows read-ahead for the pages of tx if the file has outgrown the mapping that openDB asked for. bbolt
// advises random reads for each new mapping, and makes one as soon as a single page is left. It does not report that, and
// the address may stay the same. The transaction keeps the mapping in place.
func (db *database) keepReadAhead(tx *bolt.Tx) {
	if tx.Size()+int64(db.pageBytes) >= db.mapped {
		allowReadAhead(db.DB, tx.Size())
	}
}

// end rolls tx back, unless it has been committed.
func (db *database) end(tx *bolt.Tx) error {
	if tx.DB() == nil {
		return nil
	}
	return db.locking(tx.Rollback)
}

// locking is guard for a function of bbolt's that keeps its locks if it panics. After a panic it calls no other.
func (db *database) locking(fn func() error) error {
	if db.stuck.Load() {
		return errStuck
	}
	err := guard(fn)
	if panicked(err) {
		db.stuck.Store(true)
	}
	return err
}

// commitAborter is a logger that keeps a failed Commit from rebuilding the freelist (see update): a disk that refuses
// writes may well have unreadable pages. bbolt has no option for that, but it logs the failure just before, while it
// holds no lock but the transaction's. TestFailedCommitVisitsNoOtherPage checks that it still does.
type commitAborter struct{ bolt.Logger }

// abortedCommit is the panic that leaves Commit. guard returns its error.
type abortedCommit struct{ err error }

// commitFailures are the beginnings of those messages. Their last argument is the error.
var commitFailures = []string{"spilling data onto dirty pages failed", "growing db size failed", "writing data failed", "writeMeta failed"}

func newCommitAborter() commitAborter {
	return commitAborter{&bolt.DefaultLogger{Logger: log.New(io.Discard, "", 0)}}
}

func (commitAborter) Errorf(format string, args ...any) {
	for _, failure := range commitFailures {
		if !strings.HasPrefix(format, failure) {
			continue
		}
		if err, ok := args[len(args)-1].(error); ok {
			panic(abortedCommit{err})
		}
	}
}
