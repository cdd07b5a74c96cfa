package console

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/internal/clientutil/batchjobs"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/names"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// A batch's page lists its pending jobs in at most pendingQueuesMax queues, and pendingJobsMax jobs of each.
const (
	pendingQueuesMax = 10
	pendingJobsMax   = 5
)

type batchPage struct {
	batchView
	Set          setView  // without its batches
	FollowUp     *jobView // nil unless the job is in its queue
	FollowUpErr  error    // why it could not be read
	Failures     []batch.Failure
	MoreFailures bool
	Waits        pendingJobs
	// NoRetry means that the batch is known to lack what AllowRetry keeps.
	NoRetry bool
}

// pendingJobs are the first jobs that an open batch waits for.
type pendingJobs struct {
	Queues     []pendingQueue
	MoreQueues bool
	Err        error // why they could not be read
}

// Runbook returns the entry for a batch whose jobs stay pending.
func (pendingJobs) Runbook() runbookEntry { return runbookBatchWaits }

// Runbook returns the entry for a batch with failed jobs.
func (batchPage) Runbook() runbookEntry { return runbookBatchFailed }

type pendingQueue struct{ batchjobs.Queue }

// Unlisted is the number of pending jobs beyond the first ones.
func (q pendingQueue) Unlisted() int { return q.Pending - len(q.First) }

func (v *visitor) batchJobs() batchjobs.Reader {
	return batchjobs.Reader{Client: v.client, Join: names.Join}
}

func (v *visitor) batch(ctx context.Context, r request) (batchPage, error) {
	set, err := batch.OpenExisting(ctx, v.client, r.Get("name"))
	if err != nil {
		return batchPage{}, err
	}
	out, err := v.readBatch(ctx, set, r.Get("name"), r.Get("id"))
	if err != nil {
		return out, err
	}
	out.Set.Stats, err = set.Stats(ctx)
	if err != nil {
		return out, err
	}
	if out.Open() && out.Pending > 0 {
		out.Waits = v.readPendingJobs(ctx, out.Set.Name, out.ID)
	}
	return out, nil
}

// readBatch reads what decides whether a batch can be retried or deleted.
func (v *visitor) readBatch(ctx context.Context, set *rawSet, name, id string) (batchPage, error) {
	status, err := set.Status(ctx, id)
	if err != nil {
		return batchPage{}, err
	}
	out := batchPage{batchView: batchView{status}, Set: setView{Name: name}, NoRetry: v.lacksRetry(ctx, name, status)}
	out.readFollowUp(ctx, set)
	err = out.readFailures(ctx, set)
	return out, err
}

// lacksRetry returns batchPage.NoRetry. After an error it reports false, and leaves the decision to Retry.
func (v *visitor) lacksRetry(ctx context.Context, set string, status batch.Status) bool {
	if !status.Ended.IsZero() {
		return !status.Retryable
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	lacks, err := v.batchJobs().OpenWithoutRetry(ctx, set, status.ID)
	return err == nil && lacks
}

// readPendingJobs keeps its error for the page, which is of use without the jobs.
func (v *visitor) readPendingJobs(ctx context.Context, set, id string) pendingJobs {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	queues, more, err := v.batchJobs().Pending(ctx, set, id, pendingQueuesMax, pendingJobsMax)
	out := pendingJobs{MoreQueues: more, Err: err}
	for _, q := range queues {
		out.Queues = append(out.Queues, pendingQueue{q})
	}
	return out
}

// readFollowUp keeps its error for the page: a visitor may read the set without being allowed to read its queue.
func (p *batchPage) readFollowUp(ctx context.Context, set *rawSet) {
	if p.Open() {
		return
	}
	job, err := set.FollowUpJob(ctx, p.ID)
	switch {
	case err == nil:
		p.FollowUp = &jobView{Info: job}
	case !errors.Is(err, queue.ErrNotFound):
		p.FollowUpErr = err
	}
}

func (p *batchPage) readFailures(ctx context.Context, set *rawSet) error {
	if p.Failed == 0 {
		return nil
	}
	for failure, err := range set.Failures(ctx, p.ID) {
		if err != nil {
			return err
		}
		if len(p.Failures) == pageSize {
			p.MoreFailures = true
			break
		}
		p.Failures = append(p.Failures, failure)
	}
	return nil
}
