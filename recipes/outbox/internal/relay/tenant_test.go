package relay_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/internal/portable"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestRowWithATenantWaitsForAnOldWorkerToLeave(t *testing.T) {
	withKeys(t, func(t *testing.T, r keyedRig) {
		worker := layout.QueuePrefix(r.name) + layout.QueueManage + "s/old"
		_, err := r.reader.Put(t.Context(), worker, []byte(`{"version":2,"host":"web-7","pid":4711}`))
		require.NoError(t, err)
		r.add("before")
		insertValue(r.rig, portable.Of(r.queue), "job", queue.Tenant("ann"))
		r.add("after")
		r.start(nil)
		bubble.Sleep(10 * drainTimeMax)
		require.Equal(t, []string{"before"}, r.destination.stored())
		require.Equal(t, 2, r.table.waitingRows())
		require.Regexp(t, `rows wait.*web-7.*process 4711`, r.log.String())

		_, err = r.reader.Delete(t.Context(), worker)
		require.NoError(t, err)
		bubble.Sleep(drainTimeMax)
		require.Zero(t, r.table.waitingRows())
		tenants := make(map[string]string)
		for job, err := range r.queue.Items(t.Context(), queue.Filter{}) {
			require.NoError(t, err)
			tenants[string(job.Payload)] = job.Tenant
		}
		require.Equal(t, map[string]string{"before": "", "job": "ann", "after": ""}, tenants)
		require.Len(t, r.destination.stored(), 3)
		require.Zero(t, r.drops.Load())
	})
}
