//go:build integration

package delivery

import (
	"errors"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// checkRetries checks invariants 2, 6, 7, 11, 15 and 16, after the callers and the timeline have ended.
func checkRetries(r *retries) {
	r.ledger.mu.Lock()
	defer r.ledger.mu.Unlock()
	totals := make(map[string]int)
	for _, plans := range r.series {
		for i, p := range plans {
			life := r.timeline.lives[p.name]
			require.NotNil(r.t, life, "ends: Create has returned nil, and %s was never stored", p.name)
			c := checkEnds(r, r.ledger.histories[p.name], life)
			c.checkFlags()
			c.checkCounts()
			c.checkEffects()
			c.checkReasons(r.ledger.canceledJobs)
			c.checkRedriven()
			if i == len(plans)-1 && p.keep > shortTime {
				c.checkRepair(r.ledger.canceledJobs)
			}
			checkHolds(r.t, life, r.calls.all)
			c.addTo(totals)
			totals["reopenings"] += len(life.ends) - 1
			totals["follow-ups"] += len(r.ledger.histories[p.name].followUps)
			totals["holds"] += len(life.holds)
			totals["lapsed"] += life.lapsed
		}
	}
	for _, call := range r.calls.all {
		totals["retries"]++
		if call.isRefused() {
			assert.Zero(r.t, call.redriven, "refusal: the jobs that were redriven with %v", call.err)
		}
		if call.hasMetFault() {
			totals["interrupted"]++
		}
	}
	r.t.Logf("totals: %v", totals)
	checkResults(r.t, r.admin.client, r.ledger.histories)
}

// checkEnds compares each end of a batch with its follow-up's report, and returns the check of the last one.
func checkEnds(r *retries, h *history, life *life) (last *batchCheck) {
	t, name := r.t, h.plan.name
	reports := storedReports(t, r.admin.client, h.plan)
	require.NotEmpty(t, reports, "ends: %s has no follow-up", name)
	require.Len(t, reports, len(life.ends), "ends: the follow-ups of %s", name)
	var followUps []queue.ID
	for i, end := range life.ends {
		report := reports[i]
		followUps = append(followUps, end.header.FollowUp)
		assert.Equal(t, end.header.FollowUp, report.Job, "ends: follow-up %d of %s", i, name)
		assert.Equal(t, end.from, report.End, "ends: the end that follow-up %d of %s has seen", i, name)
		assert.Less(t, report.committed, end.until, "ends: %s has changed before follow-up %d has committed", name, i)
		assert.False(t, report.OnSuccess && i < len(reports)-1, "ends: another follow-up of %s comes after OnSuccess", name)
		last = newBatchCheck(t, r.admin.client, h, report)
		last.checkFollowUp()
		last.checkCountsAtEnd()
	}
	assert.ElementsMatch(t, followUps, slices.Collect(maps.Keys(h.followUps)), "ends: the jobs that have followed %s", name)
	return last
}

// checkCountsAtEnd holds for each end, also if a retry has added jobs later.
func (c *batchCheck) checkCountsAtEnd() {
	succeeded := 0
	for key, effect := range c.effects {
		if effect.CreateRevision < c.report.End && !c.hasFailed(key) {
			succeeded++
		}
	}
	status := c.report.Value.Status
	assert.Equal(c.t, succeeded, status.Succeeded, "counts: succeeded jobs of %+v", status)
	assert.Len(c.t, c.report.Failures, status.Failed, "counts: failures of %+v", status)
}

// checkRepair is for the last end of a batch that nothing could delete before the Retry after the repair.
func (c *batchCheck) checkRepair(canceledJobs map[queue.ID]bool) {
	status := c.report.Value.Status
	if c.history.repairErr == nil {
		assert.True(c.t, c.report.OnSuccess, "repair: Retry has returned nil, and the last end is %+v", status)
		return
	}
	hasLostJob := slices.ContainsFunc(c.report.Failures, func(f batch.Failure) bool {
		return f.Reason != batch.Dead || canceledJobs[f.Job]
	})
	hasCause := !c.report.OnSuccess && (!status.Retryable || hasLostJob)
	assert.True(c.t, hasCause && errors.Is(c.history.repairErr, batch.ErrNotRetryable), "repair: %+v: %v", status, c.history.repairErr)
}

func checkHolds(t *testing.T, life *life, calls []retryCall) {
	for _, header := range life.holds {
		senders := slices.DeleteFunc(slices.Clone(calls), func(c retryCall) bool { return !slices.Contains(c.headers, header) })
		require.NotEmpty(t, senders, "refusal: no Retry has sent %s", header)
		mayHaveStored := slices.ContainsFunc(senders, func(c retryCall) bool { return !c.isRefused() })
		assert.True(t, mayHaveStored, "refusal: %s was stored by a Retry whose error is %v", header, senders[0].err)
	}
}
