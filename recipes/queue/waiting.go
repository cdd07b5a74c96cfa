package queue

import (
	"context"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/admin"
)

// WaitReason says why a job that is [Ready] has not started.
type WaitReason string

// The reasons, of which a job gets the first that applies.
const (
	QueuePaused   WaitReason = admin.QueuePaused   // see [Queue.Pause]
	TenantPaused  WaitReason = admin.TenantPaused  // see [Queue.PauseTenant]
	NoWorker      WaitReason = admin.NoWorker      // the queue has none
	GroupBusy     WaitReason = admin.GroupBusy     // an earlier job of its [Group] has not ended
	TenantAtLimit WaitReason = admin.TenantAtLimit // see [TenantLimits.Running]
	TenantAtRate  WaitReason = admin.TenantAtRate  // see [TenantLimits.PerSecond]
	WorkersBusy   WaitReason = admin.WorkersBusy   // it waits for a slot, or for its turn
)

// WhyWaiting returns a reason for each of the jobs, which come from [Queue.Items] or [Queue.Get]. It is empty for a job that
// was not [Ready]. The reasons are those of the moment of the call. It reads no payload, and nothing at all unless a job
// was ready. It is a request.
//
// An earlier job of a group is noticed if it has been claimed or is among the given jobs. A delayed one is also assumed if a
// worker has a free slot and the group's shard has delayed jobs.
func (q *core) WhyWaiting(ctx context.Context, jobs ...Info) ([]WaitReason, error) {
	waiting := make([]admin.Waiting, len(jobs))
	for i, j := range jobs {
		waiting[i] = admin.Waiting{ID: string(j.ID), State: string(j.State), Group: j.Group, Create: j.created}
	}
	reasons, err := q.admin.WhyWaiting(ctx, waiting)
	return convertIDs[WaitReason](reasons), q.wrap("explain the jobs of", err)
}
