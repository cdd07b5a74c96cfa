package worker

import (
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// resolve reads the job's keys to learn what a failed commit means: an earlier request was executed, the job was
// cancelled, or the job has not ended. Its results are those of [committer.commit].
func (c *committer) resolve(j *job, commitErr error, resent bool) (ended bool, err error) {
	if resent {
		c.loop.call(j.claim.MarkTxResent)
		j.txResent = true
	}
	response, err := c.read(schema.Txn{Then: []schema.Op{
		schema.Get(j.claim.JournalKey()), // lists the member's claims
		schema.Get(j.item.Key),
		schema.Get(schema.CancelKey(j.item.Job)),
	}})
	if err != nil {
		c.noteRefused(j)
		return c.awaitFence(j, commitErr)
	}
	journal := response.Results[0].First()
	item := response.Results[1].First()
	cancelled := response.Results[2].First().Key != ""

	ended = c.noteUnknown(j, response.Revision, journal, item)
	if !ended {
		return c.awaitFence(j, commitErr)
	}
	// The job is gone: either a commit whose response was lost has completed the job, or a user has cancelled the job.
	// For a packed job only this transaction can have committed, because awaitFence has invalidated the earlier ones. For
	// other jobs, a delayed request of an earlier transaction can have committed too.
	mayHaveCommitted := resent || (j.txResent && !j.packed)
	if mayHaveCommitted && !cancelled {
		return true, nil
	}
	return true, ErrCancelled
}

// awaitFence waits until no delayed request can complete a packed job. For other jobs it does not wait. Its results are
// those of [committer.commit].
//
// The scheduler rewrites the journal, which makes the guard of a delayed request fail. If the delayed request arrives
// before that write, the commit has succeeded after all.
func (c *committer) awaitFence(j *job, commitErr error) (ended bool, err error) {
	c.loop.await(func() (fenced bool) {
		fenced, ended = j.claim.TxFenced()
		return fenced || c.ctx.Err() != nil
	})
	if ended {
		return true, nil
	}
	return false, commitErr
}

// noteUnknown notifies the scheduler that the transaction's outcome is unknown. The scheduler decides whether the job has
// ended from the journal and the job's key, as they were read at a revision.
func (c *committer) noteUnknown(j *job, revision int64, journal, item schema.KV) (ended bool) {
	c.loop.call(func() { ended = j.claim.TxDone(scheduler.Unguarded, revision, journal, item) })
	return ended
}
