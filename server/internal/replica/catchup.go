package replica

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// maxLoadBytes is how much a follower that catches up from the WAL gets before it must acknowledge.
const maxLoadBytes = 4 << 20

// Load asks the owner to read entries from its WAL for a follower: those after After, up to Last, and about MaxBytes of
// them. All are committed and durable here. The owner answers each Load with [Replica.Loaded], in any order.
type Load struct {
	After, Last uint64
	MaxBytes    int

	catchUp *catchUp
}

// catchUp is a follower that needs entries which have left memory.
//
// Raft wants to send it a snapshot, and sends it nothing else until that is reported. The replica keeps the snapshot back
// and sends ordinary appends of committed entries from the WAL instead, one Load at a time. Raft counts the
// acknowledgements as usual and resumes replication once the follower has reached the entries in memory. If the WAL does
// not reach back far enough, the snapshot goes out after all.
type catchUp struct {
	snapshot *raftpb.Message // what raft wanted to send
	match    uint64          // the follower's log equals ours up to here; 0: unknown
	loading  bool

	// The last entry that was sent, and the tick at which it was sent or asked about.
	index, term, sent uint64
}

// catchUps are the followers that catch up from the WAL. They are few, and a slice keeps their order deterministic.
type catchUps struct {
	active []*catchUp
	loads  []*Load // for the next Work
}

func (c *catchUp) follower() uint64 { return c.snapshot.GetTo() }

// beginCatchUp takes the place of a snapshot.
func (r *Replica) beginCatchUp(snapshot *raftpb.Message) {
	c := &catchUp{snapshot: snapshot}
	r.catchUps.active = slices.DeleteFunc(r.catchUps.active, func(old *catchUp) bool { return old.follower() == c.follower() })
	pr, paused := r.pausedForSnapshot(c)
	if !paused {
		return
	}
	r.catchUps.active = append(r.catchUps.active, c)
	if c.match = pr.Match; c.match > 0 {
		r.load(c)
		return
	}
	r.sendCatchUp(c, nil) // a follower answers an append at index 0 with its commit index
}

// pausedForSnapshot reports whether raft still waits for the snapshot that c stands in for.
func (r *Replica) pausedForSnapshot(c *catchUp) (pr tracker.Progress, paused bool) {
	if now := r.look(); now.role != Leader || now.term != c.snapshot.GetTerm() {
		return pr, false
	}
	r.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		if id == c.follower() {
			pr, paused = p, p.State == tracker.StateSnapshot
		}
	})
	return pr, paused
}

// endCatchUps forgets the followers that have caught up, or that this member no longer leads.
func (r *Replica) endCatchUps() {
	r.catchUps.active = slices.DeleteFunc(r.catchUps.active, func(c *catchUp) bool {
		_, paused := r.pausedForSnapshot(c)
		return !paused
	})
}

func (r *Replica) load(c *catchUp) {
	c.loading = true
	r.catchUps.loads = append(r.catchUps.loads, &Load{After: c.match, Last: r.applied, MaxBytes: maxLoadBytes, catchUp: c})
}

// Loaded answers a Load with the term of the entry at After and the entries that follow it. Without entries, because the
// WAL no longer has them or cannot be read, the follower gets a snapshot.
func (r *Replica) Loaded(l *Load, term uint64, entries []*raftpb.Entry) {
	r.endCatchUps()
	c := l.catchUp
	if !slices.Contains(r.catchUps.active, c) {
		return
	}
	if len(entries) == 0 {
		r.abandonCatchUp(c)
		return
	}
	c.loading, c.index, c.term = false, l.After, term
	for len(entries) > 0 {
		n, bytes := 1, entrySize(entries[0])
		for ; n < len(entries) && bytes+entrySize(entries[n]) <= maxAppendBytes; n++ {
			bytes += entrySize(entries[n])
		}
		r.sendCatchUp(c, entries[:n:n])
		entries = entries[n:]
	}
}

// sendCatchUp sends the entries that follow those sent before. Without entries it asks whether those have arrived.
func (r *Replica) sendCatchUp(c *catchUp, entries []*raftpb.Entry) {
	r.outbox = append(r.outbox, &raftpb.Message{
		Type: raftpb.MsgApp.Enum(), From: new(r.cfg.ID), To: new(c.follower()), Term: new(c.snapshot.GetTerm()),
		Index: new(c.index), LogTerm: new(c.term), Entries: entries, Commit: new(r.view.commit),
	})
	if n := len(entries); n > 0 {
		c.index, c.term = entries[n-1].GetIndex(), entries[n-1].GetTerm()
	}
	c.sent = r.ticks
}

// abandonCatchUp sends the snapshot.
func (r *Replica) abandonCatchUp(c *catchUp) {
	r.catchUps.active = slices.DeleteFunc(r.catchUps.active, func(other *catchUp) bool { return other == c })
	r.outbox = append(r.outbox, r.sendingSnapshot(c.snapshot))
}

// sendingSnapshot keeps the entries that follow the snapshot in memory; see trim.
func (r *Replica) sendingSnapshot(m *raftpb.Message) *raftpb.Message {
	r.log.behind[m.GetTo()] = m.GetSnapshot().GetMetadata().GetIndex()
	return m
}

// continueCatchUp looks at a follower's response to an append, after raft has.
func (r *Replica) continueCatchUp(m *raftpb.Message) {
	r.endCatchUps()
	for _, c := range r.catchUps.active {
		if c.follower() != m.GetFrom() || c.snapshot.GetTerm() != m.GetTerm() {
			continue
		}
		if !m.GetReject() {
			c.match = max(c.match, m.GetIndex())
		}
		lost := m.GetReject() && m.GetIndex() == c.index && c.index > 0
		arrived := !m.GetReject() && c.match >= c.index
		switch {
		case c.loading || !lost && !arrived:
		case c.match == 0 || lost && m.GetRejectHint() < c.match: // an empty log, or one that has shrunk
			r.abandonCatchUp(c)
		default:
			r.load(c)
		}
		return
	}
}

// tickCatchUps asks again where an append or its acknowledgement may have been lost.
func (r *Replica) tickCatchUps() {
	r.endCatchUps()
	for _, c := range r.catchUps.active {
		if !c.loading && r.ticks-c.sent >= uint64(r.cfg.ElectionTicks)/2 {
			r.sendCatchUp(c, nil)
		}
	}
}
