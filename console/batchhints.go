package console

import (
	"context"

	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// hintedBatchesMax limits the batches that are looked up for one list of jobs.
const hintedBatchesMax = 5

// batchLink names the batch of a job.
type batchLink struct{ Set, ID string }

// Label is the batch's ID for a link.
func (l batchLink) Label() string { return batchView{batch.Status{ID: l.ID}}.Label() }

// jobBatch is the batch of a job, as the job's page shows it.
type jobBatch struct {
	batchLink
	Undecided bool // see batchView.Undecided
	// Retryable means that a retry of the batch is the way to run its dead jobs again, now or later.
	Retryable bool
}

func wasAddedToBatch(job queue.Info) bool { return job.Header[layout.BatchJobHeader] != "" }

// batchOf returns the batch of a job, or nil if it has none. It also returns nil after an error: a visitor may read a
// queue without being allowed to read the batches.
func (v *visitor) batchOf(ctx context.Context, job queue.Info) *jobBatch {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	b, found, err := v.batchJobs().Of(ctx, job.Header)
	if err != nil || !found {
		return nil
	}
	set, err := batch.OpenExisting(ctx, v.client, b.Set)
	if err != nil {
		return nil
	}
	status, err := set.Status(ctx, b.ID)
	if err != nil {
		return nil
	}
	return &jobBatch{
		batchLink: batchLink(b),
		Undecided: batchView{status}.Undecided(),
		Retryable: !status.Canceled && !status.Abandoned && !v.lacksRetry(ctx, b.Set, status),
	}
}

// letterBatches are the retryable batches of the dead letters in a list of jobs.
type letterBatches struct {
	Links []batchLink
	More  bool // not all were looked up
}

// batchesOfLetters leaves out the batches that cannot be read, as batchOf does.
func (v *visitor) batchesOfLetters(ctx context.Context, jobs []queue.Info) letterBatches {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	var out letterBatches
	seen := make(map[string]bool)
	for _, job := range jobs {
		header := job.Header[layout.BatchJobHeader]
		if job.State != queue.Dead || header == "" || seen[header] {
			continue
		}
		if len(seen) == hintedBatchesMax {
			out.More = true
			break
		}
		seen[header] = true
		if b := v.batchOf(ctx, job); b != nil && b.Retryable {
			out.Links = append(out.Links, b.batchLink)
		}
	}
	return out
}
