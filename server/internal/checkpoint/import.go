package checkpoint

import (
	"bytes"
	"fmt"
	"math"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// A transaction of an import has this much, so that memory does not grow with the file.
const (
	importRowsMax  = 20_000
	importBytesMax = 8 << 20
)

// ImportConfig says what the new checkpoint does not take from its source.
type ImportConfig struct {
	Meta    Meta // whose checkpoint it is, and at which point of the new log
	Members []state.Member
	// Bump is added to the current revision, and everything up to there counts as compacted: no revision that was given
	// out after the source was written is given out again. 0 leaves both as they are.
	Bump int64
}

// Imported is what an import made.
type Imported struct {
	Revision, Compact int64
	// Detached are the keys that named a lease that does not exist. etcd keeps such keys for ever, and so does the import:
	// without the lease.
	Detached int
}

// Import makes a checkpoint at path of what the source holds, as Create does. The entries that granted the leases are in
// no log any more, so the leases count as granted before the first one.
func (s *Source) Import(path string, c ImportConfig) (Imported, error) {
	if err := s.CheckVersion(); err != nil {
		return Imported{}, err
	}
	if c.Bump < 0 || c.Bump > math.MaxInt64/2 || s.about.Revision > math.MaxInt64/2 {
		return Imported{}, fmt.Errorf("import %s: cannot bump revision %d by %d", s.path, s.about.Revision, c.Bump)
	}
	p := position{index: c.Meta.Index, term: c.Meta.Term, revision: s.about.Revision, compact: s.about.Compact}
	if c.Bump > 0 {
		p.revision += c.Bump
		p.compact = p.revision
	}
	m := &importer{pos: p, leases: s.leases, dangling: make(map[string]state.Revision)}
	if err := build(path, func(db *database) error { return m.run(db, s, c) }); err != nil {
		return Imported{}, fmt.Errorf("import %s: %w", s.path, err)
	}
	return Imported{Revision: p.revision, Compact: p.compact, Detached: len(m.dangling)}, nil
}

// importer writes rows in transactions of a bounded size.
type importer struct {
	db       *database
	writer   writer
	arena    arena
	pos      position
	leases   map[int64]bool            // that exist
	dangling map[string]state.Revision // the newest version of each key whose lease does not
	rows     int                       // in this transaction
	bytes    int
}

func (m *importer) run(db *database, s *Source, c ImportConfig) error {
	m.db = db
	if err := m.begin(); err != nil {
		return err
	}
	w := &m.writer
	defer func() { _ = db.end(w.tx) }() // which does nothing after a commit
	if w.initialize(c.Meta, c.Members); w.err != nil {
		return w.err
	}
	if _, err := walk(s.file, s.layout, nil, m.row); err != nil {
		return err
	}
	w.fail(m.detach())
	if m.pos.compact >= 0 {
		w.set(metaBucket, scheduledKey, appendRevision(nil, state.Revision{Main: m.pos.compact}, false))
	}
	if w.finish(); w.err != nil {
		return w.err
	}
	return w.tx.Commit()
}

func (m *importer) begin() error {
	tx, err := m.db.begin(true)
	if err != nil {
		return err
	}
	m.arena.reset()
	m.writer, m.rows, m.bytes = writer{tx: tx, pos: &m.pos, arena: &m.arena}, 0, 0
	return nil
}

// row takes over one row. Its bytes are copied: they are valid for this call only.
func (m *importer) row(bucket, k, row []byte) error {
	w := &m.writer
	switch string(bucket) {
	case string(keyBucket):
		w.fail(expand(k, row, m.version))
	case string(leaseBucket):
		l, err := decodeLease(k, row)
		if err != nil {
			return damaged(err)
		}
		l.Index, l.TTL = 0, min(max(l.TTL, 1), state.MaxLeaseTTL)
		l.Owner = "" // the new cluster may have members of a version without owners
		w.set(bucket, leaseKey(l.ID), encodeLease(l))
	case string(alarmBucket), string(authBucket), string(usersBucket), string(rolesBucket):
		if !bytes.Equal(bucket, alarmBucket) || !isRaisedAlarm(k, row) {
			w.set(bucket, k, bytes.Clone(row))
		}
	case string(clusterBucket):
		if isQuotas(k) {
			w.set(bucket, k, bytes.Clone(row))
		}
	default: // the import writes the other buckets itself
		return nil
	}
	m.rows++
	m.bytes += len(k) + len(row)
	if w.err != nil || m.rows < importRowsMax && m.bytes < importBytesMax {
		return w.err
	}
	if err := w.tx.Commit(); err != nil {
		return err
	}
	return m.begin()
}

// isRaisedAlarm recognises an alarm that a member raised, and no operator. It concerns members that the new cluster does
// not have: the new ones start with equal data, and raise their own.
func isRaisedAlarm(k, row []byte) bool {
	a, err := decodeAlarm(k, row)
	return err == nil && a.Raised
}

func (m *importer) version(k, row []byte) error {
	if isBump(len(k) > revisionBytes, row) {
		return nil
	}
	var v state.Fields
	if err := decodeVersion(&v, k, row); err != nil {
		return damaged(err)
	}
	if v.Lease != 0 && !m.leases[v.Lease] {
		m.dangling[v.Key] = v.Revision()
	} else if len(m.dangling) > 0 {
		delete(m.dangling, v.Key)
	}
	return m.writer.keys().insert(appendRevision(nil, v.Revision(), v.Deleted), m.writer.keep(state.NewVersion(v)))
}

// detach takes the lease off the keys whose newest version names one that does not exist.
func (m *importer) detach() error {
	for _, rev := range m.dangling {
		k := appendRevision(nil, rev, false)
		var v state.Fields
		if err := decodeVersion(&v, k, m.writer.tx.Bucket(keyBucket).Get(k)); err != nil {
			return damaged(err)
		}
		v.Lease = 0
		m.writer.set(keyBucket, k, m.writer.keep(state.NewVersion(v)))
	}
	return nil
}
