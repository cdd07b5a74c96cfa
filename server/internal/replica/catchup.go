package replica

import (
	"math"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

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
// not reach back far enough, a snapshot goes out after all, in place of one Load: it is acknowledged like an append, and the
// entries that follow it come from the WAL, which the owner keeps as [Replica.Needed] says.
type catchUp struct {
	follower, leaderTerm uint64

	match    uint64 // the follower's log equals ours up to here; 0: unknown
	snapshot uint64 // the index of the last snapshot that was sent; the transport may have taken a newer one
	stage    catchUpStage

	// The last entry that was sent, and the tick at which it was sent or asked about.
	index, term, sent uint64
}

// catchUpStage is what a catchUp waits for.
type catchUpStage uint8

const (
	awaitingResponse catchUpStage = iota // of the follower
	awaitingLoad                         // Replica.Loaded
	awaitingTransfer                     // Replica.ReportSnapshot
)

// catchUps are the followers that catch up from the WAL. They are few, and a slice keeps their order deterministic.
type catchUps struct {
	active []*catchUp
	loads  []*Load // for the next Work
}

// Needed returns the index after which followers that catch up need the WAL, or math.MaxUint64 if none does. A follower that
// has been silent for Config.CatchUpTimeoutTicks does not count.
func (r *Replica) Needed() uint64 {
	r.endCatchUps()
	needed := uint64(math.MaxUint64)
	for _, c := range r.catchUps.active {
		if r.ticks-r.heard[c.follower] <= uint64(r.cfg.CatchUpTimeoutTicks) {
			needed = min(needed, max(c.match, c.snapshot))
		}
	}
	return needed
}

// beginCatchUp takes the place of a snapshot.
func (r *Replica) beginCatchUp(snapshot *raftpb.Message) {
	c := &catchUp{follower: snapshot.GetTo(), leaderTerm: snapshot.GetTerm()}
	r.catchUps.active = slices.DeleteFunc(r.catchUps.active, func(old *catchUp) bool { return old.follower == c.follower })
	pr, paused := r.pausedForSnapshot(c)
	if !paused {
		return
	}
	r.catchUps.active = append(r.catchUps.active, c)
	c.match = pr.Match
	if c.match > 0 {
		r.load(c)
		return
	}
	r.sendCatchUp(c, nil) // a follower answers an append at index 0 with its commit index
}

// pausedForSnapshot reports whether raft still waits for the snapshot that c stands in for.
func (r *Replica) pausedForSnapshot(c *catchUp) (pr tracker.Progress, paused bool) {
	if now := r.look(); now.role != Leader || now.term != c.leaderTerm {
		return pr, false
	}
	r.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		if id == c.follower {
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

// load asks for as much as raft would have in flight, so that a distant follower is not slower here than in replication.
func (r *Replica) load(c *catchUp) {
	c.stage = awaitingLoad
	r.catchUps.loads = append(r.catchUps.loads, &Load{After: c.match, Last: r.applied, MaxBytes: maxInflightBytes, catchUp: c})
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
		r.sendSnapshot(c)
		return
	}
	c.stage = awaitingResponse
	c.index, c.term = l.After, term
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
		Type: raftpb.MsgApp.Enum(), From: new(r.cfg.ID), To: new(c.follower), Term: new(c.leaderTerm),
		Index: new(c.index), LogTerm: new(c.term), Entries: entries, Commit: new(r.view.commit),
	})
	if n := len(entries); n > 0 {
		c.index, c.term = entries[n-1].GetIndex(), entries[n-1].GetTerm()
	}
	c.sent = r.ticks
}

// sendSnapshot sends the newest checkpoint, whose following entries the WAL is sure to have.
func (r *Replica) sendSnapshot(c *catchUp) {
	s := r.log.snapshot
	r.outbox = append(r.outbox, &raftpb.Message{
		Type: raftpb.MsgSnap.Enum(), From: new(r.cfg.ID), To: new(c.follower), Term: new(c.leaderTerm), Snapshot: s.proto(),
	})
	c.stage = awaitingTransfer
	c.snapshot = s.Index
	c.index, c.term = s.Index, s.Term
	c.sent = r.ticks
}

// ReportSnapshot says that the transfer of a MsgSnap has ended. It must be called for each, or the member may get nothing
// more. A later tick asks the member whether it has the snapshot: it may although the transfer has failed, and may have lost
// it in a restart although the transfer has succeeded. While it installs the snapshot, its response waits.
func (r *Replica) ReportSnapshot(id uint64) {
	for _, c := range r.catchUps.active {
		if c.follower == id && c.stage == awaitingTransfer {
			c.stage = awaitingResponse
		}
	}
}

// continueCatchUp looks at a follower's response to an append, after raft has.
func (r *Replica) continueCatchUp(m *raftpb.Message) {
	r.endCatchUps()
	for _, c := range r.catchUps.active {
		if c.follower != m.GetFrom() || c.leaderTerm != m.GetTerm() {
			continue
		}
		if !m.GetReject() {
			c.match = max(c.match, m.GetIndex())
		}
		lost := c.stage == awaitingResponse && m.GetReject() && m.GetIndex() == c.index && c.index > 0
		arrived := !m.GetReject() && c.match >= c.index
		switch {
		case c.stage == awaitingLoad || !lost && !arrived:
		case c.match == 0 || lost && m.GetRejectHint() < c.match: // an empty log, or one that has shrunk
			r.sendSnapshot(c)
		default:
			r.load(c)
		}
		return
	}
}

// tickCatchUps asks again where an append, a snapshot or its acknowledgement may have been lost.
func (r *Replica) tickCatchUps() {
	r.endCatchUps()
	for _, c := range r.catchUps.active {
		if c.stage == awaitingResponse && r.ticks-c.sent >= uint64(r.cfg.ElectionTicks)/2 {
			r.sendCatchUp(c, nil)
		}
	}
}
