package checkpoint

import (
	"bytes"
	"slices"

	bolt "go.etcd.io/bbolt"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// A transaction stops deleting rows at either limit. Until its commit, every page that it has touched counts as the
// member's memory, and the next checkpoint waits.
const (
	removalsMax     = 8192
	touchedBytesMax = 32 << 20
)

// largeLeafRows is the most rows in a leaf that is larger than a page: bbolt splits one that has more.
const largeLeafRows = 4

// removal is what is left to remove of one state.Changes.
type removal struct {
	revisions        []state.Revision // ascending
	compact, sweptTo int64
}

// removalQueue is worked off in order, so that a crash leaves no version without the tombstone that hides it. It is not
// stored: the first sweep of a loaded machine finds the rest again.
type removalQueue []removal

func (q *removalQueue) add(ch state.Changes) {
	if len(ch.Removed) > 0 || ch.SweptTo > 0 {
		slices.SortFunc(ch.Removed, state.Revision.Compare)
		*q = append(*q, removal{revisions: ch.Removed, compact: ch.Compact, sweptTo: ch.SweptTo})
	}
}

// Removing reports whether later Saves have versions to remove of changes whose compact revision was at most compact.
func (s *Store) Removing(compact int64) bool {
	s.writing.Lock()
	defer s.writing.Unlock()
	return len(s.removals) > 0 && s.removals[0].compact <= compact
}

// amount measures a set of versions.
type amount struct{ versions, bytes int }

// lessThan reports whether a is below versions both in number and in size.
func (a amount) lessThan(versions []*state.Version) bool {
	size := 0
	for _, v := range versions {
		size += v.KeyValueSize()
	}
	return a.versions < len(versions) && a.bytes < size
}

// full reports whether the transaction is to delete no more rows.
func (w *writer) full() bool {
	return w.removed.versions >= removalsMax || w.touched >= touchedBytesMax || w.err != nil
}

// removeQueued removes versions from the file and from q until the transaction is full. If only versions remain that
// the file does not have yet, it empties q and returns them: they must then not be written.
func (w *writer) removeQueued(q *removalQueue) (unwritten []state.Revision) {
	keys := w.keys()
	cursor := keys.bucket.Cursor()
	for len(*q) > 0 {
		r := &(*q)[0]
		for len(r.revisions) > 0 && r.revisions[0].Main <= w.pos.revision {
			if w.full() {
				return nil
			}
			rest := w.removeFirst(keys, cursor, r.revisions)
			w.removed.versions += len(r.revisions) - len(rest)
			r.revisions = rest
		}
		if r.sweptTo > 0 {
			w.set(metaBucket, finishedKey, appendRevision(nil, state.Revision{Main: r.sweptTo}, false))
		}
		unwritten = r.revisions
		*q = slices.Delete(*q, 0, 1)
	}
	return unwritten
}

// removeFirst deletes the first of revisions, and those in the same run, and returns the others. What is left of a run
// has outlived a compaction, and gets rows of its own.
func (w *writer) removeFirst(keys table, cursor *bolt.Cursor, revisions []state.Revision) []state.Revision {
	w.key = appendRevision(w.key[:0], revisions[0], false)
	k, row := cursor.Seek(w.key)
	switch {
	case isRun(k):
		return w.dissolve(keys, cursor, k, row, revisions)
	case bytes.HasPrefix(k, w.key): // a tombstone's key is longer
		w.deleteRow(cursor, k, row)
	}
	return revisions[1:]
}

// deleteRow deletes the row of the key bucket that the cursor is at, and leaves the cursor anywhere.
func (w *writer) deleteRow(cursor *bolt.Cursor, k, row []byte) {
	w.pos.content.remove(keyBucket, k, row)
	w.copying.note(k, nil)
	nodes := w.tx.Stats().NodeCount
	w.fail(cursor.Delete())
	w.removed.bytes += len(row)
	w.touched += len(row)
	if w.tx.Stats().NodeCount > nodes { // the first change of this leaf, all of which the commit writes again
		w.touched += pageBytes + largeNeighborBytes(cursor, k)
	}
}

// largeNeighborBytes returns the size of the large rows that may share a leaf with the deleted row k. bbolt does not
// tell the size of a leaf.
func largeNeighborBytes(cursor *bolt.Cursor, k []byte) (total int) {
	count := func(_, row []byte) {
		if len(row) > pageBytes/2 {
			total += len(row)
		}
	}
	count(cursor.Seek(k))
	for range largeLeafRows - 2 {
		count(cursor.Next())
	}
	cursor.Seek(k)
	for range largeLeafRows - 1 {
		count(cursor.Prev())
	}
	return total
}
