package checkpoint

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	bolt "go.etcd.io/bbolt"
)

// unpackRuns is how many runs one transaction of Unpack takes apart at most.
const unpackRuns = 256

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
func (s *Store) unpack() error {
	s.writing.Lock()
	runs := slices.Collect(maps.Keys(s.runs))
	s.writing.Unlock()
	slices.SortFunc(runs, func(a, b runKey) int { return bytes.Compare(a[:], b[:]) })
	for len(runs) > 0 {
		some := runs[:min(len(runs), unpackRuns)]
		if err := s.checkRuns(some); err != nil {
			return fmt.Errorf("unpack checkpoint %s: %w", s.path, err)
		}
		s.at("unpacking")
		done, err := s.dissolveRuns(some)
		if err != nil {
			return err
		}
		runs = runs[done:]
	}
	return nil
}

// checkRuns finds corruption before a write does, whose failure would be final.
func (s *Store) checkRuns(runs []runKey) error {
	checkRow := func(k, _ []byte) error {
		_, _, err := parseRevision(k)
		return damaged(err)
	}
	return s.view(func(tx *bolt.Tx) error {
		keys := tx.Bucket(keyBucket)
		for _, k := range runs {
			if err := expand(k[:], keys.Get(k[:]), checkRow); err != nil {
				return err
			}
		}
		return nil
	})
}

// dissolveRuns takes as many runs apart as one transaction allows, and returns their number. It skips those that a
// compaction or another Unpack has removed meanwhile.
func (s *Store) dissolveRuns(runs []runKey) (done int, err error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	err = s.update(nil, func(w *writer) {
		keys := w.keys()
		cursor := keys.bucket.Cursor()
		for ; done < len(runs) && !w.full(); done++ {
			k, row := cursor.Seek(runs[done][:])
			if bytes.Equal(k, runs[done][:]) {
				w.dissolve(keys, cursor, k, row, nil)
			}
		}
	})
	return done, err
}
