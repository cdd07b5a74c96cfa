//go:build integration

package delivery

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// roomyQuota is so large that the record never gives way.
const roomyQuota = 1 << 30

func TestQueueRecord(t *testing.T) {
	forSeeds(t, testrun.Size[uint64](2, 2, 100), []int{1, 3}, func(r *run) {
		j := newJobs(r)
		require.NoError(r.t, j.operator.KeepFinished(r.t.Context(), 24*time.Hour, 100_000))
		if !r.fillsQuota {
			require.NoError(r.t, r.cluster.Client().SetQuota(r.t.Context(), namespace, roomyQuota))
		}
		r.play(j, func() {
			r.ledger.check(r.admin)
			j.checkRecord(r.admin, !r.fillsQuota)
		})
	})
}

// checkRecord checks invariants 23 and 24, and 25 if the record has always had room.
func (j *jobs) checkRecord(c *client.Client, complete bool) {
	states := j.readRecord(c)
	for _, job := range j.enqueued {
		state, recorded := states[job.item.N]
		_, err := c.GetOne(j.t.Context(), job.item.effectKey())
		committed := err == nil
		switch {
		case !recorded:
			assert.False(j.t, complete && (committed || j.ledger.expects(job.item)), "complete: item %d is not recorded", job.item.N)
		case j.canceled[job.id]:
			assert.Equal(j.t, queue.Canceled, state, "truth: Cancel has removed item %d", job.item.N)
		case j.ledger.expects(job.item):
			assert.Equal(j.t, queue.Succeeded, state, "truth: item %d was not canceled", job.item.N)
		}
		if recorded && job.item.hasTx() {
			assert.Equal(j.t, committed, state == queue.Succeeded, "truth: item %d is %s", job.item.N, state)
		}
	}
}

// readRecord returns the states of the recorded items, by their numbers. It checks invariant 23.
func (j *jobs) readRecord(c *client.Client) map[int]queue.State {
	pages, err := c.Get(j.t.Context(), "q/"+queueName+"/r/r/", client.Prefix(), client.KeysOnly())
	require.NoError(j.t, err)
	for _, kv := range pages.KVs {
		assert.EqualValues(j.t, 1, kv.Version, "once: the page %s was written again", kv.Key)
	}
	states := make(map[int]queue.State)
	for info, err := range j.operator.Items(j.t.Context(), queue.Filter{State: queue.Finished}) {
		require.NoError(j.t, err)
		var it item
		require.NoError(j.t, json.Unmarshal(info.Payload, &it))
		assert.NotContains(j.t, states, it.N, "once: the item is in two pages")
		states[it.N] = info.State
	}
	j.t.Logf("recorded %d of %d acknowledged items", len(states), len(j.enqueued))
	return states
}
