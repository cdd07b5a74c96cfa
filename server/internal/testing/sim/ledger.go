package sim

import (
	"fmt"
	"path"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/testing/disktest"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// position names an entry.
type position struct{ index, term uint64 }

// behind reports whether a log that ends at p is less up to date than one that ends at q.
func (p position) behind(q position) bool {
	return p.term < q.term || p.term == q.term && p.index < q.index
}

// walState is a WAL's hard state and its last entry.
type walState struct {
	term, vote, commit uint64
	last               position
}

// String describes the state for the reader of a failure.
func (w walState) String() string {
	return fmt.Sprintf("term %d, vote %d, commit %d, last entry %d of term %d", w.term, w.vote, w.commit, w.last.index, w.last.term)
}

// after returns the state after a batch.
func (w walState) after(b wal.Batch) walState {
	if b.Reset != nil {
		w.last = position{b.Reset.Index, b.Reset.Term}
	}
	if n := len(b.Entries); n > 0 {
		w.last = position{b.Entries[n-1].GetIndex(), b.Entries[n-1].GetTerm()}
	}
	if hs := b.HardState; hs.GetTerm() != 0 {
		w.term, w.vote, w.commit = hs.GetTerm(), hs.GetVote(), hs.GetCommit()
	}
	return w
}

// ledger records what a member's WAL is sure to keep in a power cut. A batch counts once the disk has synced every file
// and name that was written for it, whatever the node has asked for or the WAL has reported. Each recovery is compared
// with the ledger.
type ledger struct {
	walState
	base  uint64
	terms []uint64 // of the entries after base

	disk     *disktest.Mem
	unsynced []wal.Batch // a power cut keeps some prefix of these
	dirty    []string    // files and directories that need a sync
}

func (l *ledger) add(b wal.Batch) {
	l.walState = l.after(b)
	if b.Reset != nil {
		l.base = b.Reset.Index
		l.terms = nil
	}
	for _, e := range b.Entries {
		l.terms = append(l.terms[:e.GetIndex()-l.base-1], e.GetTerm())
	}
}

// observe follows an operation of the disk.
func (l *ledger) observe(op disktest.Op) {
	switch op.Kind {
	case disktest.OpWrite:
		l.dirty = append(l.dirty, op.Name)
	case disktest.OpRename:
		if path.Ext(op.To) == ".wal" {
			l.dirty = append(l.dirty, path.Dir(op.To))
		}
	case disktest.OpSync, disktest.OpSyncDir:
		l.dirty = slices.DeleteFunc(l.dirty, func(name string) bool { return name == op.Name })
	}
}

// outcomes returns the states in which a power cut may leave the WAL, oldest first.
func (l *ledger) outcomes() []walState {
	states := []walState{l.walState}
	for i, b := range l.unsynced {
		states = append(states, states[i].after(b))
	}
	return states
}

// appendWAL writes a batch at once. fault, unless nil, may fail the disk's operations.
func (n *member) appendWAL(b wal.Batch, sync bool, fault func(disktest.Op) error) error {
	l := &n.ledger
	defer n.disk.SetFault(nil)
	n.disk.SetFault(func(op disktest.Op) error {
		if fault != nil {
			if err := fault(op); err != nil {
				return err
			}
		}
		l.observe(op)
		return nil
	})
	l.unsynced = append(l.unsynced, b)
	if err := n.wal.Append(b, sync); err != nil {
		return err
	}
	if len(l.dirty) == 0 {
		for _, synced := range l.unsynced {
			l.add(synced)
		}
		l.unsynced = l.unsynced[:0]
	}
	return nil
}

// openLedger starts the ledger from a recovery, which must have found all that was synced on this disk.
func (n *member) openLedger(rec wal.Recovery) {
	old := n.ledger
	n.ledger = ledger{disk: n.disk}
	n.ledger.add(wal.Batch{Reset: &rec.Base, Entries: rec.Entries, HardState: rec.HardState})
	if old.disk == n.disk && !slices.Contains(old.outcomes(), n.ledger.walState) {
		n.s.violate("durable", "member %d recovers %v, but had synced %v", n.id, n.ledger.walState, old.walState)
	}
}

// keeps reports whether an entry is on the member's disk. Term 0 stands for any.
func (n *member) keeps(p position) bool {
	l := &n.ledger
	if p.index <= max(n.store.index, l.base) {
		return true
	}
	return p.index <= l.last.index && (p.term == 0 || p.term == l.terms[p.index-l.base-1])
}

// storedCommit is the least commit index with which the member would restart.
func (n *member) storedCommit() uint64 { return max(n.ledger.commit, n.store.index) }

func hasChange(entries []*raftpb.Entry) bool {
	return slices.ContainsFunc(entries, func(e *raftpb.Entry) bool { return e.GetType() == raftpb.EntryConfChange })
}
