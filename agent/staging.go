package agent

import (
	"context"
	"errors"
	"net/http"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// heldJob is a job that a caller holds. Its transaction is for one goroutine, but the caller's requests have many.
type heldJob struct {
	*queue.Delivery[[]byte]

	mu        sync.Mutex // protects the transaction, and what follows
	isSettled bool
	// stagedBytes is the size of the staged jobs' payloads.
	stagedBytes int
	// conflict is set once the transaction's reads are outdated. As in Go, the job then runs again without a failed attempt.
	conflict error
}

// stagedOpsMax leaves room for the completion in a server's default of 128 operations. A server would refuse only the
// completion, and the job would then do its work again in each attempt.
const stagedOpsMax = 90

var (
	errJobEnded      = errLost.errorf("the job has ended first")
	errStagedTooMuch = errTooLarge.errorf("a completion has room for %d jobs, and fewer if they have keys or are for several queues; "+
		"add more by a batch or by enqueue-many", stagedOpsMax)
)

// stage adds a job whose payload has that size to the job's transaction. Staging reads from the cluster, so it is repeated
// in an outage.
func (j *heldJob) stage(ctx context.Context, size int, add func(*client.Tx) error) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.isSettled {
		return errJobEnded
	}
	if j.Tx().Len() >= stagedOpsMax {
		return errStagedTooMuch
	}
	total := j.stagedBytes + size
	if total > bodyBytesMax {
		return errTooLarge.errorf("the payloads of the completion's jobs would have %d bytes together; the limit is %d", total, bodyBytesMax)
	}
	err := j.despiteOutage(ctx, func() error { return add(j.Tx()) })
	switch {
	case err == nil:
		j.stagedBytes = total
	case j.Context().Err() != nil:
		return outcome{eventLost, context.Cause(j.Context())}.refusal()
	case errors.Is(err, client.ErrConflict):
		j.conflict = err
		return errConflict.errorf("%w; end the job, which then runs again without a failed attempt", err)
	}
	return err
}

// despiteOutage repeats f while the cluster is unreachable and the job is held.
func (j *heldJob) despiteOutage(ctx context.Context, f func() error) error {
	err := f()
	for errclass.Retryable.Has(err) && j.Context().Err() == nil && backoff.Sleep(ctx, repeatPause) {
		err = f()
	}
	return err
}

// endStaging leaves the transaction to the caller, and returns its conflict if it has had one.
func (j *heldJob) endStaging() (conflict error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.isSettled = true
	return j.conflict
}

// enqueueWithCompletion stages a job in the transaction of the job whose receipt the request names.
func (a *Agent) enqueueWithCompletion(r *request, idempotency string, opts []queue.EnqueueOption) error {
	if idempotency != "" {
		return errInvalid.errorf("the parameter job and the header Idempotency-Key cannot be combined: a completion is stored once")
	}
	held, err := a.receipts.findJob(r.query.Get("job"), "can enqueue with its completion")
	if err != nil {
		return err
	}
	var id queue.ID
	err = held.hold.job.stage(r.Context(), len(r.body), func(tx *client.Tx) error {
		return a.withQueue(r.Context(), r, func(q *queue.Queue[[]byte]) (err error) {
			id, err = q.EnqueueTx(tx, r.body, opts...)
			return err
		})
	})
	if err != nil {
		return err
	}
	return r.write(http.StatusAccepted, "application/json", encode(added{ID: string(id)}))
}
