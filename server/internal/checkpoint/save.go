package checkpoint

import (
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

// Save makes changes durable in one transaction: rows, applied index, term, revision, and the ConfState unless nil. Only
// the removals of a large compaction may be left to later calls, which need have no changes: see [Store.Removing].
// The changes must follow those of the last Save or Load; Save sorts ch.Removed in place and keeps it. Any error is final:
// all later calls return it, and the process has to end, since what the file shows may not be what the disk holds.
func (s *Store) Save(ch state.Changes, conf *raftpb.ConfState) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	if ch.Empty() && conf == nil && len(s.removals) == 0 {
		return nil
	}
	s.removals.add(ch)
	var removed amount
	err := s.update(conf, func(w *writer) {
		unwritten := w.removeQueued(&s.removals)
		removed = w.removed
		if !ch.Empty() {
			w.changes(ch, unwritten)
		}
	})
	// Removals keep pace with writes: otherwise the queue and the file could grow without limit.
	for err == nil && len(s.removals) > 0 && removed.lessThan(ch.Versions) {
		err = s.update(nil, func(w *writer) {
			w.removeQueued(&s.removals)
			removed.versions += w.removed.versions
			removed.bytes += w.removed.bytes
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
	db, p := s.file.db, s.pos
	var size int64
	err := db.update(func(tx *bolt.Tx) error {
		w := writer{tx: tx, pos: &p, arena: &s.arena, runs: s.runs, noRuns: s.unpacking > 0, copying: s.copying}
		write(&w)
		if conf != nil {
			w.conf(conf)
		}
		w.finish()
		size = tx.Size()
		return w.err
	})
	s.arena.reset()
	if err == nil {
		err = guard(func() error {
			unmap(db.DB, size)
			return nil
		})
	}
	if err != nil {
		s.failed = fmt.Errorf("save checkpoint %s after index %d: %w", s.path, s.pos.index, err)
		return s.failed
	}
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

	runs    runSet   // of the file
	noRuns  bool     // the file is being unpacked
	copying *rowCopy // unless nil, the file is being defragmented

	removed amount // from the key bucket
	touched int    // estimated bytes of the pages from which rows were deleted
}

func (w *writer) table(name []byte) table {
	return table{bucket: w.tx.Bucket(name), name: name, content: &w.pos.content}
}

func (w *writer) keys() table {
	keys := w.table(keyBucket)
	keys.bucket.FillPercent = keyFill
	keys.copying = w.copying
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
func (w *writer) delete(bucket, k []byte) { w.fail(w.table(bucket).delete(k)) }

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

// changes writes all that changed but the removals. It leaves out the versions of unwritten, which is sorted.
func (w *writer) changes(ch state.Changes, unwritten []state.Revision) {
	if ch.Index < w.pos.index || ch.Revision < w.pos.revision || ch.Compact < w.pos.compact {
		w.fail(fmt.Errorf("index %d, revision %d, compact revision %d after %d, %d, %d: %w",
			ch.Index, ch.Revision, ch.Compact, w.pos.index, w.pos.revision, w.pos.compact, errOrder))
		return
	}
	w.versions(ch.Versions, unwritten)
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
	w.pos.index, w.pos.term, w.pos.revision, w.pos.compact = ch.Index, ch.Term, ch.Revision, ch.Compact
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
