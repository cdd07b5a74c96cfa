package checkpoint

import (
	"bytes"
	"errors"
	"fmt"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// A run is a row of the key bucket that stands for many successive ones: the key and the value of each, with a varint of
// its length in front. Its own key is the revision of the last and runMark, so whoever seeks one of them finds the run.
// bbolt charges by the row, to write and again to remove, and most of what a busy member writes is history that is compacted
// before anybody reads it (docs/internals/decisions.md).
const (
	// runMark makes a key of a length that etcd refuses, so that it can not run on a file and overlook what is in runs.
	runMark = "run"
	// runBytes bounds a run. Two fill a page, and bbolt puts no fewer on one.
	runBytes = pageBytes/2 - 64
	// runLeast is how many versions a save has at least that makes runs.
	runLeast = 256
)

// runKey is the key of a run.
type runKey [revisionBytes + len(runMark)]byte

// runSet holds the keys of all runs in a file, so that Unpack need not search for them.
type runSet map[runKey]struct{}

func isRun(k []byte) bool { return len(k) > revisionBytes && string(k[revisionBytes:]) == runMark }

// worthRuns reports whether versions are many and short-lived, as far as one can tell: a third supersede others. What
// outlives a compaction is written twice.
func worthRuns(versions []*state.Version) bool {
	superseding := 0
	for _, v := range versions {
		if v.Count() != 1 {
			superseding++
		}
	}
	return len(versions) >= runLeast && 3*superseding >= len(versions)
}

// expand calls fn for the rows that a row of the key bucket stands for: those of a run, or else itself.
func expand(k, row []byte, fn func(k, row []byte) error) error {
	if !isRun(k) {
		return fn(k, row)
	}
	for len(row) > 0 {
		key, n := protowire.ConsumeBytes(row)
		value, m := protowire.ConsumeBytes(row[max(n, 0):])
		if len(key) < revisionBytes || m < 0 {
			return damaged(fmt.Errorf("run %x: %w", k, errRow))
		}
		if err := fn(key, value); err != nil {
			return err
		}
		row = row[n+m:]
	}
	return nil
}

// errEnough is what the function of eachVersion returns to end it without an error.
var errEnough = errors.New("enough")

// eachVersion calls fn for the rows of the key bucket as etcd would have them, in order, from a revision on.
func eachVersion(tx *bolt.Tx, from state.Revision, fn func(k, row []byte) error) (err error) {
	first := appendRevision(nil, from, false)
	visit := func(k, row []byte) error {
		if bytes.Compare(k, first) < 0 {
			return nil
		}
		return fn(k, row)
	}
	cursor := tx.Bucket(keyBucket).Cursor()
	for k, row := cursor.Seek(first); k != nil && err == nil; k, row = cursor.Next() {
		err = expand(k, row, visit)
	}
	if errors.Is(err, errEnough) {
		return nil
	}
	return err
}

// run is one in the making.
type run struct {
	rows []byte
	last state.Revision
	row  []byte // working space
}

// addToRun adds a version to the run, or to the next if that is full. It must be well below runBytes.
func (w *writer) addToRun(keys table, v *state.Version) {
	r := &w.run
	r.row = appendVersion(r.row[:0], v)
	if len(r.rows)+protowire.SizeBytes(revisionBytes+1)+protowire.SizeBytes(len(r.row)) > cap(r.rows) {
		w.endRun(keys)
		r.rows = w.arena.space(runBytes)
	}
	r.last = v.Revision()
	w.key = appendRevision(w.key[:0], r.last, v.Deleted())
	r.rows = protowire.AppendBytes(protowire.AppendBytes(r.rows, w.key), r.row)
}

// endRun inserts the run, unless it is empty. The next one begins in the room that it leaves.
func (w *writer) endRun(keys table) {
	if r := &w.run; len(r.rows) > 0 {
		w.key = append(appendRevision(w.key[:0], r.last, false), runMark...)
		w.fail(keys.insert(w.key, r.rows))
		w.runs[runKey(w.key)] = struct{}{}
		r.rows = r.rows[len(r.rows):]
	}
}

// dissolve replaces the run at the cursor by the rows that it stands for, without the removed ones, which are in order. It
// returns those of removed that come after it. The bytes of a row stay as they are until the commit, as bbolt writes to
// other pages.
func (w *writer) dissolve(keys table, cursor *bolt.Cursor, k, row []byte, removed []state.Revision) []state.Revision {
	delete(w.runs, runKey(k))
	w.deleteRow(cursor, k, row)
	w.fail(expand(k, row, func(k, row []byte) error {
		rev, _, err := parseRevision(k)
		gone := false
		if removed, gone = passOver(removed, rev); gone || err != nil {
			return damaged(err)
		}
		return keys.insert(k, row)
	}))
	return removed
}

// passOver returns the revisions, which are in order, that come after rev, and whether rev was among the others.
func passOver(revisions []state.Revision, rev state.Revision) (after []state.Revision, found bool) {
	for len(revisions) > 0 && revisions[0].Compare(rev) <= 0 {
		revisions, found = revisions[1:], revisions[0] == rev
	}
	return revisions, found
}
