package recipes

import (
	"context"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

const waitingLong = `The table and JSON say why a ready job waits, and so does waiting= in the line of a tenant's job: queue-paused,
tenant-paused, no-worker, group-busy, tenant-at-limit, tenant-at-rate or workers-busy.`

// whyWaiting returns the reasons of the ready jobs, with one call for all of them. In the simple form only a tenant's job
// gets one, because a script may read the rest of a plain job's line as its payload.
func (a *app) whyWaiting(ctx context.Context, q *queue.Queue[[]byte], jobs ...queue.Info) (map[queue.ID]queue.WaitReason, error) {
	explainsAll := a.Output == "table" || a.Output == "json"
	var ready []queue.Info
	for _, job := range jobs {
		if job.State == queue.Ready && (explainsAll || job.Tenant != "") {
			ready = append(ready, job)
		}
	}
	byID := make(map[queue.ID]queue.WaitReason)
	if len(ready) == 0 {
		return byID, nil
	}
	reasons, err := q.WhyWaiting(ctx, ready...)
	for i, reason := range reasons {
		byID[ready[i].ID] = reason
	}
	return byID, err
}
