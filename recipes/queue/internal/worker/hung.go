package worker

import (
	"cmp"
	"time"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// awaitRetry waits until the job's next attempt may start in its slot. It returns false if the job is to be retried
// through the store instead: no call hangs any more, another worker should try it, this one is stopping, or the job is gone.
func (j *job) awaitRetry(end *scheduler.End) bool {
	m := j.member
	keep := func() bool { return j.slot.Hung() && !m.stopping && j.ctx.Err() == nil && !j.claim.BelongsElsewhere() }
	backoff := time.Until(time.UnixMilli(end.At))
	due, kept := time.Now().Add(backoff), false
	defer time.AfterFunc(backoff, m.wake.Notify).Stop()
	m.mailbox.await(func() bool {
		kept = keep()
		return !kept || !m.scheduler.Paused() && !time.Now().Before(due)
	})
	if !kept {
		return false
	}
	// On a full store, Cancel deletes a job without notifying its worker.
	res, err := m.sender.read(schema.Txn{Then: []schema.Op{schema.Get(j.item.Key)}})
	return err == nil && res.Results[0].First().Create == j.item.Create && j.awaitRates(keep)
}

// countFailure counts an attempt after which the job may stay in its slot, and makes its end free. It is called on the
// loop, while the job's goroutine waits.
func (j *job) countFailure(end *scheduler.End) {
	j.releaseRecords()
	j.item.LastError = cmp.Or(end.Error, j.item.LastError)
	if end.Free {
		return
	}
	end.Free = true
	j.item.Failures++
	j.failures++
	if !end.Unstored && j.claim.StoreFailures(j.failures, end.Error, j.item.History) {
		j.failures = 0
	}
}
