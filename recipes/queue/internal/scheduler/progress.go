package scheduler

import (
	"slices"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file stores what handlers report as their jobs' progress. A running job's progress is written with the journal, so
// each write is executed once, in order, and only while the claim lasts (invariants 2 and 7). The last value of a run is
// written with the run's end, so the next attempt reads it.

// StoreProgress has a running job's progress written. It returns false if the job is ending, or its transaction is being
// committed.
func (j Job) StoreProgress(value []byte) bool {
	c := j.claim
	if c.over || c.Done.Has(j.part) || c.committing.Has(j.part) {
		return false
	}
	j.withdrawProgress()
	c.reported = c.reported.With(j.part)
	put := schema.Txn{If: []schema.Compare{c.exists()}, Then: []schema.Op{schema.PutProgress(j.id(), value)}}
	c.shard.journal.addChange(&change{job: j, ops: []schema.Op{schema.Nest(put)}, progress: true})
	return true
}

// withdrawProgress drops the value that waits for a write of the journal, if there is one.
func (j Job) withdrawProgress() {
	if !j.claim.reported.Has(j.part) {
		return
	}
	journal := &j.claim.shard.journal
	journal.changes = slices.DeleteFunc(journal.changes, func(c *change) bool { return c.progress && c.job == j })
}

// finalProgress returns what a job's end does with its progress. A success deletes it, and any other end stores the last value.
func (j Job) finalProgress(e End) []schema.Op {
	if e.Kind == Done || e.Kind == Expired {
		return j.deleteProgress()
	}
	j.withdrawProgress()
	if e.Progress == nil {
		return nil
	}
	return []schema.Op{schema.PutProgress(j.id(), e.Progress)}
}

// deleteProgress returns the deletion of the job's progress, or nothing if the store cannot have any.
func (j Job) deleteProgress() []schema.Op {
	j.withdrawProgress()
	if !j.claim.reported.Has(j.part) && !j.claim.mayHaveRun() {
		return nil
	}
	return []schema.Op{schema.Delete(schema.ProgressKey(j.id()))}
}

// mayHaveRun reports whether a job of the claim may have had a run before this claim.
func (c *claim) mayHaveRun() bool {
	it := c.item
	returned := c.Started || c.Failures+c.Crashes > 0 || c.retries != nil
	moved := it.Failures+it.Crashes > 0 || it.Postponed != 0 || it.LastError != ""
	leftChunk := schema.IsPartID(it.Job)
	return returned || moved || leftChunk
}

// id returns the job's ID.
func (j Job) id() string {
	if j.Packed() {
		return schema.PartID(j.claim.item.Job, j.part)
	}
	return j.claim.item.Job
}
