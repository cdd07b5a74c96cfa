//go:build integration

package scheduler

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// However many groups are in backoff, and however many jobs they have, other jobs run.
func TestGroupsInBackoffBlockNothing(t *testing.T) {
	for _, groups := range []int{1, 2 * journalMax} {
		const n = 4 * journalMax
		st, s := manyJobs(n+1, func(i int, it *schema.Item) {
			if i < n {
				it.Group = fmt.Sprint(i % groups)
			}
		})
		failed, others := 0, 0
		for jobs := startAll(st, s, 64); len(jobs) > 0; jobs = startAll(st, s, 64) {
			for _, j := range jobs {
				if j.claim.Group == "" {
					others++
					j.Settle(End{Awaited: true})
					continue
				}
				failed++
				j.Settle(End{Kind: Retry, At: hour})
			}
		}
		require.Equal(t, []int{groups, 1}, []int{failed, others})
	}
}

// An urgent job that is due goes before bulk jobs that were due earlier, however many those are.
func TestUrgentDelayedJob(t *testing.T) {
	const n = 4 * readyMax
	st := newStore()
	for i := range n + 1 {
		record := fmt.Sprintf("%s-00000001-%012x", schema.Bound(1), i)
		it := &schema.Item{Job: schema.JobID(0, 1, record), Lane: 1 - i/n}
		st.txn(schema.Txn{Then: []schema.Op{schema.Put(schema.DueKey(0, int64(1+i), record), it.Encode())}})
	}
	s := onlyShard("a", Limits{Lanes: 2})
	s.env.clock.set(hour)
	s.take(schema.Token{}, false)
	require.Zero(t, startAll(st, s, 1)[0].Item().Lane)
}
