package worker

import (
	"cmp"
	"time"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// hungRetries decides which worker retries a job while the job's handler hangs: the handler's context has ended, but
// the handler has not returned.
//
// Such a job is left to the other workers if it has hung in none of them, because this process may be at fault. If there
// are no others, or the job has hung in one of them too, the member keeps the claim and makes the next attempts in the
// slot that the handler already occupies. So a job that always hangs costs one slot in each of two workers, and its
// attempts are still counted.
type hungRetries struct {
	loop *mailbox
	read readFunc
	// phase returns the member's phase, and paused reports whether the queue is paused. Both are called on the loop.
	phase  func() phase
	paused func() bool
}

// await waits until the job's next attempt may start in the job's slot, and returns true. It returns false as soon as the
// job is to be retried through the store instead, or is gone. It is called on the job's goroutine.
func (h *hungRetries) await(j *job, due time.Time) bool {
	if !h.awaitBackoff(j, time.Until(due)) {
		return false
	}
	if !h.exists(j) {
		return false
	}
	return j.awaitRateLimits(h.loop, func() bool { return h.staysInSlot(j) })
}

// staysInSlot reports whether the job is still to be retried in its slot. It is called on the loop.
func (h *hungRetries) staysInSlot(j *job) bool {
	if h.phase() == draining || j.ctx.Err() != nil {
		return false
	}
	return j.slot.Hung() && !j.claim.BelongsElsewhere()
}

// awaitBackoff waits until the backoff has passed and the queue is not paused. It gives up and returns false as soon as
// staysInSlot returns false.
func (h *hungRetries) awaitBackoff(j *job, backoff time.Duration) (stays bool) {
	start := time.Now()
	timer := time.AfterFunc(backoff, h.loop.wake.Notify)
	defer timer.Stop()
	h.loop.await(func() (done bool) {
		stays = h.staysInSlot(j)
		if !stays {
			return true
		}
		return time.Since(start) >= backoff && !h.paused()
	})
	return stays
}

// exists reads whether the job's key still exists, and returns false if the read fails. The read is needed because on a
// full store, Cancel deletes a job without notifying its worker.
func (h *hungRetries) exists(j *job) bool {
	response, err := h.read(schema.Txn{Then: []schema.Op{schema.Get(j.item.Key)}})
	return err == nil && response.Results[0].First().Create == j.item.Create
}

// countFailureInSlot counts a failed attempt after which the job may stay in its slot. It is called on the loop, while the
// job's goroutine waits.
//
// A failure is normally stored with its retry, but a retry in the slot is not stored. So the failure is added to two counts:
//
//   - j.item.Failures is the total, which the retry policy uses.
//   - j.pendingFailures is the part that the scheduler does not have yet. That part is written to the job's claim, where it
//     survives a crash. If the store is full or other jobs share the claim, that part is stored with the job's end.
func countFailureInSlot(j *job, retry *scheduler.End) {
	j.item.LastError = cmp.Or(retry.Error, j.item.LastError)
	if retry.NoFailure {
		return // the attempt counts no failure
	}
	retry.NoFailure = true // if the retry is stored after all, it must not count the failure again
	j.item.Failures++
	j.pendingFailures++
	if retry.Unstored {
		return // the store is full
	}
	accepted := j.claim.StoreFailures(j.pendingFailures, *retry, j.item.History)
	if accepted {
		j.pendingFailures = 0
	}
}
