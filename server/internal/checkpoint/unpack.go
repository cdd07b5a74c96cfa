package checkpoint

import (
	"bytes"
	"fmt"

	bolt "go.etcd.io/bbolt"
)

const (
	// unpackRuns is how many runs one transaction of Unpack takes apart.
	unpackRuns = 256
	// unpackRows is how many rows it searches for them in one read transaction.
	unpackRows = 8192
)

// Unpack takes all runs apart, so that the file is one that etcd reads. It holds the same before, after and at each
// crash in between. A Save waits for at most one of its transactions. An error of writing is final, as that of Save.
func (s *Store) Unpack() error {
	defer s.suspendRuns()()
	return s.unpack()
}

// suspendRuns keeps Saves from making runs until resume is called.
func (s *Store) suspendRuns() (resume func()) {
	add := func(n int) {
		s.writing.Lock()
		defer s.writing.Unlock()
		s.unpacking += n
	}
	add(1)
	return func() { add(-1) }
}

// unpack leaves a file without runs. The caller has suspended them, which keeps the file so. A file that is installed
// meanwhile is a snapshot, and has none either.
func (s *Store) unpack() (err error) {
	for next := []byte{}; next != nil && err == nil; {
		var runs [][]byte
		runs, next, err = s.findRuns(next)
		if err != nil {
			return fmt.Errorf("unpack checkpoint %s: %w", s.path, err)
		}
		if len(runs) > 0 {
			s.at("unpacking")
			err = s.dissolveRuns(runs)
		}
	}
	return err
}

// findRuns returns the keys of the first runs at or after from, and the key at which to continue, or nil at the end.
func (s *Store) findRuns(from []byte) (runs [][]byte, next []byte, err error) {
	err = s.view(func(tx *bolt.Tx) error {
		defer unmap(tx.DB(), tx.Size())
		cursor := tx.Bucket(keyBucket).Cursor()
		k, row := cursor.Seek(from)
		for rows := 0; k != nil && rows < unpackRows && len(runs) < unpackRuns; rows++ {
			if isRun(k) {
				if err := checkRun(k, row); err != nil {
					return err
				}
				runs = append(runs, bytes.Clone(k))
			}
			k, row = cursor.Next()
		}
		next = bytes.Clone(k)
		return nil
	})
	return runs, next, err
}

// checkRun finds corruption before a write does, whose failure would be final.
func checkRun(k, row []byte) error {
	return expand(k, row, func(k, _ []byte) error {
		_, _, err := parseRevision(k)
		return damaged(err)
	})
}

// dissolveRuns takes runs apart in one transaction, except those that a compaction or another Unpack has removed meanwhile.
func (s *Store) dissolveRuns(runs [][]byte) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	return s.update(nil, func(w *writer) {
		keys := w.keys()
		for _, k := range runs {
			if row := keys.bucket.Get(k); row != nil {
				w.dissolve(keys, k, row, nil)
			}
		}
	})
}
