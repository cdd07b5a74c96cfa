package console

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// jobPage has a job in any state, or else the kept failure of one whose dead letter is gone.
type jobPage struct {
	jobView
	Listed  bool // the job is from a list, which leaves out its progress
	Failure *queue.Result
	Created client.Revision // of the queue
	Batch   *jobBatch       // nil unless the job is in one
}

func (v *visitor) job(ctx context.Context, r request) (jobPage, error) {
	q, err := v.openQueue(ctx, r.Values)
	if err != nil {
		return jobPage{}, err
	}
	created := q.Created()
	id, err := q.Resolve(ctx, r.Get("id"))
	if err != nil {
		return jobPage{}, err
	}
	job, listed := findListed(ctx, q, id, r)
	if !listed {
		job, err = getJob(ctx, q, id)
	}
	if errors.Is(err, queue.ErrNotFound) {
		ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
		defer cancel()
		if result, _ := q.Wait(ctx, id); result.Dead {
			return jobPage{jobView: jobView{Info: queue.Info{ID: id}}, Failure: &result}, nil
		}
	}
	if err != nil {
		return jobPage{}, err
	}
	why, err := explainWaits(ctx, q, job)
	if err != nil {
		return jobPage{}, err
	}
	return jobPage{jobView: viewJob(job, v.sampler.Queue(ctx, q.Name()), why), Listed: listed, Created: created, Batch: v.batchOf(ctx, job)}, nil
}

// findListed looks for a job on the page of a list that r names; see [queuePage.JobLink]. It leaves errors to Get.
func findListed(ctx context.Context, q *rawQueue, id queue.ID, r request) (_ queue.Info, found bool) {
	if jobLists[r.Get("state")] == nil {
		return queue.Info{}, false
	}
	n := 0
	for job, err := range (jobQuery{queue: q, list: r.Get("state"), tenant: r.Get(paramTenant)}).rows(ctx, r.Get("from")) {
		if job.ID == id {
			return job, true
		}
		n++
		if err != nil || n == pageSize {
			break
		}
	}
	return queue.Info{}, false
}
