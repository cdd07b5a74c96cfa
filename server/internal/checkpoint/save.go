package checkpoint

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// keyFill is how full bbolt makes the leaves of the key bucket, which grows at its end only.
const keyFill = 0.9

// errOrder: changes do not follow what the file holds. Only a mistake of the caller can be the reason.
var errOrder = errors.New("out of order")

// removalsMax is how many versions one transaction removes. Until its commit, every page that it has touched counts as
// the member's memory.
const removalsMax = 8192

// Save makes changes durable in one transaction: rows, applied index, term, revision, and the ConfState unless nil. Only
// the removals of a large compaction follow in transactions of their own. The changes must follow those of the last
// Save or Load; Save sorts ch.Removed in place. Any error is final: all later calls return it, and the process has to
// end, since what the file shows may not be what the disk holds.
func (s *Store) Save(ch state.Changes, conf *raftpb.ConfState) error {
	if ch.Empty() && conf == nil {
		return nil
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	slices.SortFunc(ch.Removed, state.Revision.Compare)
	var later []state.Revision
	sweptTo := ch.SweptTo
	if len(ch.Removed) > removalsMax {
		later, ch.Removed, ch.SweptTo = ch.Removed, nil, 0
	}
	err := s.update(conf, func(w *writer) {
		if !ch.Empty() {
			w.changes(ch)
		}
	})
	// Oldest first, so that a crash leaves no version without the tombstone that hides it. The next sweep removes the rest.
	for len(later) > 0 && err == nil {
		s.at("removing")
		some := later[:min(len(later), removalsMax)]
		later = later[len(some):]
		err = s.update(nil, func(w *writer) {
			if w.remove(some); len(later) == 0 {
				w.swept(sweptTo)
			}
		})
	}
	return err
}

// update makes what write writes durable, and the ConfState unless nil. writing is held.
func (s *Store) update(conf *raftpb.ConfState, write func(*writer)) error {
	if s.failed != nil {
		return s.failed
	}
	s.spillSnapshots()
	db, p := s.file.db.DB, s.pos
	var size int64
	err := guard(func() error {
		defer s.arena.reset()
		return db.Update(func(tx *bolt.Tx) error {
			w := writer{tx: tx, pos: &p, arena: &s.arena, noRuns: s.unpacking > 0}
			write(&w)
			if conf != nil {
				w.conf(conf)
			}
			w.finish()
			size = tx.Size()
			return w.err
		})
	})
	if err != nil {
		s.failed = fmt.Errorf("save checkpoint %s after index %d: %w", s.path, s.pos.index, err)
		return s.failed
	}
	unmap(db, size)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pos = p
	s.meta.Index, s.meta.Term = p.index, p.term
	if conf != nil {
		s.meta.ConfState = proto.CloneOf(conf)
	}
	return nil
}

// writer writes rows in a transaction. Its first error stays, and the caller then rolls back.
type writer struct {
	tx    *bolt.Tx
	pos   *position
	arena *arena // values, which bbolt needs until the commit
	key   []byte
	run   run
	err   error

	noRuns bool // the file is being unpacked
}

func (w *writer) table(name []byte) table {
	return table{bucket: w.tx.Bucket(name), name: name, content: &w.pos.content}
}

func (w *writer) keys() table {
	keys := w.table(keyBucket)
	keys.bucket.FillPercent = keyFill
	return keys
}

func (w *writer) fail(err error) {
	if w.err == nil {
		w.err = err
	}
}

// set puts a row in place of the one that may be there.
func (w *writer) set(bucket, k, v []byte) {
	t := w.table(bucket)
	if old := t.bucket.Get(k); old != nil {
		t.content.remove(bucket, k, old)
	}
	w.fail(t.insert(k, v))
}

// delete removes a row if it is there.
func (w *writer) delete(bucket, k []byte) {
	t := w.table(bucket)
	if old := t.bucket.Get(k); old != nil {
		t.content.remove(bucket, k, old)
		w.fail(t.bucket.Delete(k))
	}
}

func (w *writer) own(k, v []byte) { w.fail(w.tx.Bucket(ownBucket).Put(k, v)) }

// initialize creates the buckets of a new file.
func (w *writer) initialize(m Meta, members []state.Member) {
	for _, name := range append(slices.Clone(etcdBuckets), ownBucket) {
		if _, err := w.tx.CreateBucket(name); err != nil {
			w.fail(err)
			return
		}
	}
	w.members(members)
	w.conf(cmp.Or(m.ConfState, &raftpb.ConfState{}))
	w.set(metaBucket, storageVersionKey, []byte(etcdVersion))
	w.set(clusterBucket, clusterVersionKey, []byte(etcdVersion))
	w.own(identityKey, identity{state.ClusterVersion1, m.ClusterID, m.MemberID}.encode())
}

// format raises the file's format, unless v is 0.
func (w *writer) format(v state.ClusterVersion) {
	if v == 0 {
		return
	}
	id, err := decodeIdentity(w.tx.Bucket(ownBucket).Get(identityKey))
	w.fail(err)
	id.format = v
	w.own(identityKey, id.encode())
}

func (w *writer) conf(c *raftpb.ConfState) {
	row, err := json.Marshal(c)
	w.fail(err)
	w.set(metaBucket, confStateKey, row)
}

func (w *writer) members(members []state.Member) {
	for _, m := range members {
		row, err := encodeMember(m)
		w.fail(err)
		w.set(membersBucket, memberKey(m.ID), row)
	}
}

// changes writes all that changed; ch.Removed is sorted. What was written and removed since the last time is not written at all.
func (w *writer) changes(ch state.Changes) {
	if ch.Index < w.pos.index || ch.Revision < w.pos.revision || ch.Compact < w.pos.compact {
		w.fail(fmt.Errorf("index %d, revision %d, compact revision %d after %d, %d, %d: %w",
			ch.Index, ch.Revision, ch.Compact, w.pos.index, w.pos.revision, w.pos.compact, errOrder))
		return
	}
	w.remove(ch.Removed)
	w.versions(ch.Versions, ch.Removed)
	for _, l := range ch.Leases {
		w.set(leaseBucket, leaseKey(l.ID), encodeLease(l))
	}
	for _, id := range ch.RevokedLeases {
		w.delete(leaseBucket, leaseKey(id))
	}
	w.members(ch.Members)
	for _, id := range ch.RemovedMembers {
		w.delete(membersBucket, memberKey(id))
		w.set(removedBucket, memberKey(id), removedMark)
	}
	w.auth(ch.Auth)
	w.notices(ch.Notices)
	if ch.Quotas != nil {
		w.quotas(*ch.Quotas)
	}
	w.format(ch.ClusterVersion)
	if ch.Timeline != nil {
		w.own(timelineKey, encodeTimeline(ch.Timeline))
	}
	if ch.Compact != w.pos.compact {
		w.set(metaBucket, scheduledKey, appendRevision(nil, state.Revision{Main: ch.Compact}, false))
	}
	w.swept(ch.SweptTo)
	w.pos.index, w.pos.term, w.pos.revision, w.pos.compact = ch.Index, ch.Term, ch.Revision, ch.Compact
}

// swept records that nothing is left of the compaction at rev, unless that is 0.
func (w *writer) swept(rev int64) {
	if rev > 0 {
		w.set(metaBucket, finishedKey, appendRevision(nil, state.Revision{Main: rev}, false))
	}
}

// versions inserts versions, in revision order and all above what the file holds, except the removed ones.
func (w *writer) versions(versions []*state.Version, removed []state.Revision) {
	keys, inRuns := w.keys(), !w.noRuns && worthRuns(versions)
	last := state.Revision{Main: w.pos.revision, Sub: 1<<63 - 1}
	for _, v := range versions {
		rev := v.Revision()
		if rev.Compare(last) <= 0 {
			w.fail(fmt.Errorf("version at %v after %v: %w", rev, last, errOrder))
			return
		}
		last = rev
		gone := false
		switch removed, gone = passOver(removed, rev); {
		case gone:
		case inRuns && v.KeyValueSize() <= runBytes/4:
			w.addToRun(keys, v)
		default:
			w.endRun(keys)
			w.key = appendRevision(w.key[:0], rev, v.Deleted())
			w.fail(keys.insert(w.key, w.keep(v)))
		}
	}
	w.endRun(keys)
}

// keep encodes v in the arena.
func (w *writer) keep(v *state.Version) []byte {
	return appendVersion(w.arena.space(v.KeyValueSize()), v)
}

// remove deletes versions, in revision order. Whether one is a tombstone is in its key, which is looked for. What is left
// of a run has outlived a compaction, and gets rows of its own.
func (w *writer) remove(removed []state.Revision) {
	keys := w.keys()
	cursor := keys.bucket.Cursor()
	for len(removed) > 0 && removed[0].Main <= w.pos.revision && w.err == nil { // later ones were never written
		w.key = appendRevision(w.key[:0], removed[0], false)
		switch k, row := cursor.Seek(w.key); {
		case isRun(k):
			removed = w.dissolve(keys, k, row, removed)
			continue
		case bytes.HasPrefix(k, w.key):
			keys.content.remove(keyBucket, k, row)
			w.err = cursor.Delete()
		}
		removed = removed[1:]
	}
}

// finish writes the rows about the file as a whole. etcd never stores an index or term of zero.
func (w *writer) finish() {
	if w.pos.index > 0 {
		w.set(metaBucket, indexKey, leaseKey(int64(w.pos.index)))
	}
	if w.pos.term > 0 {
		w.set(metaBucket, termKey, leaseKey(int64(w.pos.term)))
	}
	w.own(stateKey, w.pos.encode())
}
