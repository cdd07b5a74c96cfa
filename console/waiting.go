package console

import (
	"context"
	"slices"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// waitCause says why a ready job has not started, and what the operator can do about it.
type waitCause struct{ Cause, Advice string }

var waitCauses = map[queue.WaitReason]waitCause{
	queue.QueuePaused:   {"queue is paused", "Resume the queue."},
	queue.TenantPaused:  {"tenant is paused", "Resume the tenant in the queue's tab Tenants."},
	queue.NoWorker:      {"no worker", "Start a program that calls Run on this queue."},
	queue.GroupBusy:     {"behind its group", "An earlier job of the group must end first. If that job cannot succeed, bury it."},
	queue.TenantAtLimit: {"tenant is at its limit", "Wait for one of the tenant's jobs to end, or raise --running with latchkey queue limit."},
	queue.TenantAtRate:  {"tenant is at its rate", "Wait for the tenant's next start, or raise --rate with latchkey queue limit."},
	queue.WorkersBusy:   {"workers are busy", "Wait for a free slot and the job's turn, or add workers or raise their concurrency."},
}

// waits explains the ready jobs of a page.
type waits struct {
	byJob  map[queue.ID]waitCause
	Causes []waitCause // each once, in the order of the jobs
}

// explainWaits reads nothing unless one of the jobs is ready.
func explainWaits(ctx context.Context, q *rawQueue, jobs ...queue.Info) (waits, error) {
	if !slices.ContainsFunc(jobs, func(job queue.Info) bool { return job.State == queue.Ready }) {
		return waits{}, nil
	}
	reasons, err := q.WhyWaiting(ctx, jobs...)
	if err != nil {
		return waits{}, err
	}
	out := waits{byJob: make(map[queue.ID]waitCause)}
	for i, reason := range reasons {
		if reason == "" {
			continue
		}
		cause := waitCauses[reason]
		out.byJob[jobs[i].ID] = cause
		if !slices.Contains(out.Causes, cause) {
			out.Causes = append(out.Causes, cause)
		}
	}
	return out, nil
}
