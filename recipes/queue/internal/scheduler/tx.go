package scheduler

import (
	"slices"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// TxGuard returns the conditions and operations that end the job inside its handler's transaction. TxDone must follow.
// If ok is false, a write of the journal is in flight or a transaction awaits its fence, and the caller asks again later.
func (j Job) TxGuard() (guard []schema.Compare, ops []schema.Op, ok bool) {
	c, s := j.claim, j.claim.shard
	switch {
	case c.item.Chunk == 0:
		c.committing = c.committing.With(j.part)
		ops = append(j.deleteProgress(), schema.Delete(c.Key))
		if holdsUnique(c.item) {
			ops = append(ops, schema.FreeUnique(c.item))
		}
		return []schema.Compare{s.journal.exists(), c.exists()}, ops, true
	case c.cancelled.Has(j.part):
		return []schema.Compare{c.exists(), schema.Missing(c.Key)}, nil, true // cannot hold
	case s.journal.inFlight != nil || s.journal.uncertainTx() != nil || s.owner.taking:
		return nil, nil, false
	}
	t := schema.Txn{Then: j.deleteProgress()}
	c.committing = c.committing.With(j.part)
	c.Done = c.Done.With(j.part)
	s.journal.changes = slices.Insert(s.journal.changes, 0, &change{job: j, awaited: true}) // first, so that it is not postponed
	s.compose(&journalWrite{tx: j}, &t, false)
	notCancelled := schema.Missing(schema.CancelKey(schema.PartID(c.item.Job, j.part)))
	return []schema.Compare{s.journal.unchanged(), c.exists(), notCancelled}, t.Then, true
}

// MarkTxResent records that a request of the transaction has had no response. It may have been executed, or may still be.
func (j Job) MarkTxResent() {
	if w := j.txWrite(); w != nil {
		w.txResent = true
	}
}

// txWrite returns the write of the journal that is in flight in the job's transaction. It is nil for a job that is not
// packed, or was cancelled before TxGuard.
func (j Job) txWrite() *journalWrite {
	if w := j.claim.shard.journal.inFlight; w != nil && w.tx == j {
		return w
	}
	return nil
}

// TxEnd is the outcome of a handler's transaction.
type TxEnd uint8

// The outcomes of a handler's transaction.
const (
	Committed TxEnd = iota
	Refused         // the last request was not executed, and nothing was read afterwards
	Unguarded       // the guard failed, or the transaction was resent: the job may be lost, cancelled or committed
)

// TxDone takes the outcome of the transaction and its revision. For Unguarded it takes the journal and the item as they
// were read afterwards (invariant 8). It reports whether the job has ended. If not, the run continues, but after
// MarkTxResent only once TxFenced allows it.
func (j Job) TxDone(outcome TxEnd, rev int64, journal, item schema.KV) (ended bool) {
	c, s := j.claim, j.claim.shard
	c.committing = c.committing.Without(j.part)
	if c.item.Chunk == 0 {
		return s.onItemTx(j, outcome, rev, journal, item)
	}
	if w := j.txWrite(); w != nil {
		s.journal.inFlight = nil
		if s.onPartTx(w, outcome, rev, journal, item) {
			return true
		}
	}
	if !c.cancelled.Has(j.part) || outcome != Unguarded {
		return false
	}
	c.running = c.running.Without(j.part)
	s.env.out.ended = append(s.env.out.ended, j)
	return true
}

// TxFenced is for a job that TxDone has not ended. fenced reports that no copy of its transaction can change the journal
// any more (invariant 9), and ended that one has done so since TxDone.
func (j Job) TxFenced() (fenced, ended bool) {
	if w := j.claim.shard.journal.uncertainTx(); w != nil && w.tx == j {
		return false, false
	}
	return true, !j.claim.running.Has(j.part)
}

// onItemTx is TxDone for a job that is not packed.
func (s *Shard) onItemTx(j Job, outcome TxEnd, rev int64, journal, item schema.KV) (ended bool) {
	deleted := outcome == Unguarded && journal.Create == s.journal.create && item.Create != j.claim.Create
	if outcome == Committed || deleted {
		s.onEnded(rev, j)
		return true
	}
	if outcome == Unguarded {
		s.checkJournal(journal)
	}
	return false
}

// onPartTx applies or reverts the write of the journal in a packed job's transaction, and reports whether it was executed.
func (s *Shard) onPartTx(w *journalWrite, outcome TxEnd, rev int64, journal, item schema.KV) bool {
	changed := outcome == Unguarded && journal.Mod != s.journal.mod
	switch {
	case w.tx.claim.over:
		return false
	case outcome == Committed:
		s.apply(w, rev, 0)
		return true
	case changed && w.produced(journal) && !w.refutedBy(item):
		s.apply(w, journal.Mod, journal.Create)
		return true
	}
	s.revertTx(w.tx)
	if w.txResent && !changed {
		s.journal.uncertain = append(s.journal.uncertain, w)
	}
	if outcome == Unguarded {
		s.checkJournal(journal)
	}
	return false
}

// revertTx takes back what TxGuard has changed for a packed job. The write that follows is the fence of invariant 9.
func (s *Shard) revertTx(j Job) {
	c := j.claim
	c.Done = c.Done.Without(j.part) | c.cancelled
	s.journal.dropChanges(j)
	s.journal.dirty = true
	if c.cancelled.Has(j.part) { // during the transaction
		s.recordCancellation(j)
	}
}

// endByTx ends a packed job whose transaction was executed, also after revertTx. A cancellation has then come too late.
func (j Job) endByTx() {
	j.claim.shard.journal.dropChanges(j)
	j.claim.Done = j.claim.Done.With(j.part)
	j.claim.running = j.claim.running.Without(j.part)
}
