package worker

import (
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file finds out whether a job has ended although its commit has returned an error. There are two such cases:
//
//   - A request was executed, but its response was lost. The resent request then fails its guard, because the job is gone.
//   - A user has cancelled the job, which fails the guard too.
//
// A request without a response may also be delayed, and be executed later. By then the handler may have been called again,
// with a new transaction. The guards let at most one of a job's transactions commit:
//
//   - A job with its own key is completed by deleting that key, and its guard requires the key. So the first commit stops
//     all others.
//   - A packed job shares its key, and is completed by a write of the member's journal. Its guard requires an unchanged
//     journal. The scheduler must know the journal's value, so it stops delayed requests with another write, the fence.

// resolve reads the job's keys to learn what a failed commit means: an earlier request was executed, the job was
// cancelled, or the job has not ended. Its results are those of [committer.commit].
func (c *committer) resolve(j *job, commitErr error, thisTxResent bool) (ended bool, err error) {
	if thisTxResent {
		c.loop.call(j.claim.MarkTxResent)
		j.anyTxResent = true
	}
	response, err := c.read(schema.Txn{Then: []schema.Op{
		schema.Get(j.claim.JournalKey()), // lists the member's claims
		schema.Get(j.item.Key),
		schema.Get(schema.CancelKey(j.id())),
	}})
	if err != nil {
		// Treat the transaction as refused. That is safe: if it was executed, no later end of the job passes its guard.
		c.noteRefused(j)
		return c.awaitFence(j, commitErr)
	}
	journal := response.Results[0].First()
	item := response.Results[1].First()
	cancelled := response.Results[2].First().Key != ""

	ended = c.decideFromKeys(j, response.Revision, journal, item)
	if !ended {
		return c.awaitFence(j, commitErr)
	}
	// The job is gone: either a commit whose response was lost has completed the job, or a user has cancelled the job.
	// For a packed job only this transaction can have committed, because awaitFence has invalidated the earlier ones. For
	// other jobs, a delayed request of an earlier transaction can have committed too.
	mayHaveCommitted := thisTxResent || (j.anyTxResent && !j.packed)
	if mayHaveCommitted && !cancelled {
		return true, nil
	}
	return true, ErrCancelled
}

// awaitFence waits until the fence is written. If a delayed request arrives before the fence, the commit has succeeded
// after all. For a job that is not packed, TxFenced is true at once. The results are those of [committer.commit].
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

// decideFromKeys has the scheduler decide whether the job has ended, from the journal and the job's key as they were read
// at a revision.
func (c *committer) decideFromKeys(j *job, revision int64, journal, item schema.KV) (ended bool) {
	c.loop.call(func() { ended = j.claim.TxDone(scheduler.Unguarded, revision, journal, item) })
	return ended
}
