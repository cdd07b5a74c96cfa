package console

import (
	"context"
	"fmt"
	"net/url"
	"slices"

	"github.com/latchkey-go/latchkey/internal/clientutil/batchjobs"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

var batchActions = map[string]action{
	"batch-retry":  {label: "Retry", page: "batch", target: batchTarget, plan: onBatch(planBatchRetry)},
	"batch-delete": {label: "Delete", page: "batches", target: batchTarget, leaves: true, plan: onBatch(planBatchDelete)},
}

// onBatch makes the planner of a change to the batch that the parameters name.
func onBatch(planOf func(*rawSet, batchPage) (plan, error)) planner {
	return func(ctx context.Context, v *visitor, p url.Values) (plan, error) {
		if len(p["id"]) > 1 {
			return plan{}, fmt.Errorf("%w: more than one batch is named", errInput)
		}
		set, err := batch.OpenExisting(ctx, v.client, p.Get("name"))
		if err != nil {
			return plan{}, err
		}
		b, err := v.readBatch(ctx, set, p.Get("name"), p.Get("id"))
		if err != nil {
			return plan{}, err
		}
		return planOf(set, b)
	}
}

func planBatchRetry(set *rawSet, b batchPage) (plan, error) {
	if reason := b.WhyNoRetry(); reason != "" {
		return plan{}, fmt.Errorf("%w: %s", errChanged, reason)
	}
	question := fmt.Sprintf("Retry batch %s of %s, which has %s? %s", b.Label(), shorten(b.Set.Name), plural(b.Failed, "failed job"), b.RetryEffect())
	run := func(ctx context.Context) (string, error) {
		n, err := set.Retry(ctx, b.ID)
		switch {
		case err != nil && n > 0:
			return "", fmt.Errorf("%s put back, then: %w", plural(n, "job"), err)
		case err != nil:
			return "", err
		case n == 0:
			return "Batch retried. None of its jobs was still dead.", nil
		}
		return fmt.Sprintf("Batch retried: %s put back into the queue.", plural(n, "job")), nil
	}
	return plan{question: question, run: run}, nil
}

func planBatchDelete(set *rawSet, b batchPage) (plan, error) {
	if reason := b.WhyNoDelete(); reason != "" {
		return plan{}, fmt.Errorf("%w: %s", errChanged, reason)
	}
	question := fmt.Sprintf("Delete batch %s of %s? %s This cannot be undone.", b.Label(), shorten(b.Set.Name), b.DeleteEffect())
	run := func(ctx context.Context) (string, error) { return "Batch deleted.", set.Delete(ctx, b.ID) }
	return plan{question: question, run: run}, nil
}

// RetryEffect says what a retry does.
func (p batchPage) RetryEffect() string {
	if p.Open() {
		return "The dead jobs run again, with their attempts reset."
	}
	return "The dead jobs run again, with their attempts reset. The batch then ends again, with another follow-up."
}

// DeleteEffect says what a deletion does.
func (p batchPage) DeleteEffect() string {
	effect := "The batch's ID and space become free, and its outputs are deleted."
	if p.Retryable {
		effect += " It can then no longer be retried."
	}
	if p.Failed > 0 {
		effect += " Its dead letters are deleted too, and those that were redriven are canceled."
	}
	return effect
}

// WhyNoRetry says why the batch cannot be retried now, or is empty. A reason that lasts comes before one that passes.
// Retry can still refuse, because the page reads no dead letters, and only the first failures.
func (p batchPage) WhyNoRetry() string {
	lasting := p.retryFacts().WhyNoRetry()
	switch {
	case p.Err() == nil:
		return "The batch has succeeded."
	case lasting != "":
		return "The batch cannot be retried, because " + lasting + "."
	case !p.Sealed:
		return "The batch is not sealed: its producer must first add all jobs."
	case p.Open() && !p.MoreFailures && !slices.ContainsFunc(p.Failures, isDead):
		return "The batch has no dead job."
	case p.Open():
		return ""
	}
	return p.whyFollowUpBlocks()
}

func (p batchPage) retryFacts() batchjobs.RetryFacts {
	facts := batchjobs.RetryFacts{Canceled: p.Canceled, Abandoned: p.Abandoned, WithoutAllowRetry: p.NoRetry}
	if i := slices.IndexFunc(p.Failures, func(f batch.Failure) bool { return !isDead(f) }); i >= 0 && !p.Open() {
		f := p.Failures[i]
		facts.Lost = &batchjobs.LostJob{Queue: f.Queue, Key: f.Key, Reason: string(f.Reason)}
	}
	return facts
}

func isDead(f batch.Failure) bool { return f.Reason == batch.Dead }

// WhyNoDelete says why the batch cannot be deleted now, or is empty.
func (p batchPage) WhyNoDelete() string {
	switch {
	case p.Open() && p.Canceled:
		return "The batch has not ended yet."
	case p.Open():
		return "The batch has not ended. Wait for it, or cancel it with “latchkey batch cancel”."
	}
	return p.whyFollowUpBlocks()
}

func (p batchPage) whyFollowUpBlocks() string {
	switch {
	case p.FollowUp == nil:
		return ""
	case p.FollowUp.State == queue.Dead:
		return "The follow-up is dead. Redrive or delete that job first."
	case p.FollowUp.State == queue.Running:
		return "The follow-up is running, and must finish first."
	}
	return "The follow-up waits in its queue, and must finish first."
}
