//go:build integration

package delivery

import (
	"cmp"
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	setPrefix    = layout.BatchRoot + setName + "/"
	reportPrefix = "reports/"
)

func reportsOf(planName string) string { return reportPrefix + planName + "/" }

// report is what a follow-up has seen.
type report struct {
	Job       queue.ID
	Value     batch.Ended[string]
	OnSuccess bool
	Failures  []batch.Failure
	End       client.Revision // at which the batch ended

	committed client.Revision
}

// batchCheck compares a report of one batch with its history and its effects. Its maps are by effect key.
type batchCheck struct {
	t        *testing.T
	history  *history
	report   report
	effects  map[string]client.KV
	failures map[string]batch.Failure
}

// checkBatches checks invariants 2 and 6 to 10.
func checkBatches(t *testing.T, admin *batchView, l *batchLedger) {
	l.mu.Lock()
	defer l.mu.Unlock()
	totals := make(map[string]int)
	for id, h := range l.histories {
		reports := storedReports(t, admin.client, h.plan)
		require.Len(t, reports, 1, "follow-up: commits for %s", id)
		c := newBatchCheck(t, admin.client, h, reports[0])
		assert.Len(t, h.followUps, 1, "follow-up: jobs for %s", id)
		c.checkFollowUp()
		c.checkFlags()
		c.checkCounts()
		c.checkEffects()
		c.checkRedriven()
		c.checkReasons(l.canceledJobs)
		c.addTo(totals)
		if _, err := admin.set.Status(t.Context(), id); err != nil {
			assert.GreaterOrEqual(t, time.Since(c.report.Value.Ended), h.plan.keep, "cleanup: %s: %v", id, err)
		}
	}
	t.Logf("totals: %v", totals)
	for _, q := range admin.queues { // a dead letter keeps its batch
		_, err := q.Purge(t.Context(), queue.Filter{State: queue.Dead})
		require.NoError(t, err)
	}
	checkCleanup(t, admin.client, l.histories)
	checkResults(t, admin.client, l.histories)
}

func storedKeys(t *testing.T, c *client.Client, prefix string) map[string]client.KV {
	res, err := c.Get(t.Context(), prefix, client.Prefix())
	require.NoError(t, err)
	keys := make(map[string]client.KV)
	for _, kv := range res.KVs {
		keys[kv.Key] = kv
	}
	return keys
}

// storedReports returns the reports of a plan's batch, in the order of their commits.
func storedReports(t *testing.T, admin *client.Client, p *plan) (reports []report) {
	for key, stored := range storedKeys(t, admin, reportsOf(p.name)) {
		assert.EqualValues(t, 1, stored.Version, "follow-up: commits of %s", key)
		r := report{committed: stored.CreateRevision}
		require.NoError(t, json.Unmarshal(stored.Value, &r))
		reports = append(reports, r)
	}
	slices.SortFunc(reports, func(a, b report) int { return cmp.Compare(a.committed, b.committed) })
	return reports
}

func newBatchCheck(t *testing.T, admin *client.Client, h *history, r report) *batchCheck {
	name := h.plan.name
	c := &batchCheck{t: t, history: h, report: r, effects: storedKeys(t, admin, effectsOf(name)), failures: make(map[string]batch.Failure)}
	for _, f := range c.report.Failures {
		c.failures[task{Batch: name, Queue: f.Queue, Key: f.Key}.effectKey()] = f
	}
	return c
}

func (c *batchCheck) checkFollowUp() {
	status := c.report.Value.Status
	assert.Equal(c.t, c.history.plan.id, status.ID, "follow-up: the ID")
	assert.Equal(c.t, c.history.plan.data(), c.report.Value.Data, "follow-up: the data")
	succeeded := status.Sealed && !status.Canceled && len(c.failures) == 0
	assert.Equal(c.t, succeeded, c.report.OnSuccess, "follow-up: the handler for %+v", status)
	retryable := c.history.plan.allowsRetry && status.Sealed && !status.Canceled && !succeeded
	assert.Equal(c.t, retryable, status.Retryable, "follow-up: Retryable of %+v", status)
	for _, awaited := range c.history.awaited {
		assert.Equal(c.t, inUTC(status), inUTC(awaited), "follow-up: the status of Wait")
	}
}

func inUTC(s batch.Status) batch.Status {
	s.Started = s.Started.UTC()
	s.Ended = s.Ended.UTC()
	return s
}

func (c *batchCheck) checkFlags() {
	h, status := c.history, c.report.Value.Status
	for problem, found := range map[string]bool{
		"has ended while it took jobs":            !status.Sealed && !status.Canceled && !status.Abandoned,
		"is sealed and abandoned":                 status.Sealed && status.Abandoned,
		"is sealed although fill has failed":      status.Sealed && h.plan.unfinished,
		"is sealed although Start was refused":    status.Sealed && h.refused,
		"is not sealed although Start succeeded":  !status.Sealed && h.started,
		"is canceled without a call":              status.Canceled && !h.cancelCalled,
		"is not canceled although it was in time": !status.Canceled && h.canceledBy < c.report.End,
		"was abandoned before its timeout":        status.Abandoned && status.Ended.Sub(status.Started) < h.plan.sealTimeout,
	} {
		assert.False(c.t, found, "reasons: the batch %s: %+v", problem, status)
	}
}

func (c *batchCheck) hasFailed(key string) bool {
	_, failed := c.failures[key]
	return failed
}

func (c *batchCheck) hasSucceeded(key string) bool {
	_, committed := c.effects[key]
	return committed && !c.hasFailed(key)
}

func (c *batchCheck) checkCounts() {
	status := c.report.Value.Status
	expected := slices.Collect(maps.Values(c.history.added))
	succeeded := 0
	for key, t := range c.history.added {
		if !c.hasSucceeded(key) {
			continue
		}
		succeeded++
		if !status.Canceled {
			expected = append(expected, t.children()...)
		}
	}
	if status.Sealed {
		for _, root := range c.history.plan.roots {
			expected = append(expected, root.Value)
		}
	}
	for _, t := range expected {
		assert.True(c.t, c.hasSucceeded(t.effectKey()) || c.hasFailed(t.effectKey()), "counts: %+v is not counted", t)
	}
	assert.Zero(c.t, status.Pending, "counts: pending jobs of %s", status.ID)
	assert.Equal(c.t, succeeded, status.Succeeded, "counts: succeeded jobs of %s", status.ID)
	assert.Len(c.t, c.failures, status.Failed, "counts: failed jobs of %s", status.ID)
	assert.Len(c.t, c.report.Failures, status.Failed, "counts: failures of %s", status.ID)
}

func (c *batchCheck) checkEffects() {
	for key, effect := range c.effects {
		assert.EqualValues(c.t, 1, effect.Version, "exactly once: commits of %s", key)
		if c.hasSucceeded(key) {
			assert.Less(c.t, effect.CreateRevision, c.report.End, "end: %s has committed after the end", key)
		}
		if c.history.discarded[key] == "" {
			assert.LessOrEqual(c.t, effect.CreateRevision, c.history.canceledBy, "end: %s has committed after Cancel", key)
		}
		if f, failed := c.failures[key]; failed {
			assert.Equal(c.t, batch.Dead, f.Reason, "reasons: %s has committed", key)
		}
	}
}

// checkRedriven checks that a redriven job counts if it has succeeded before another job.
func (c *batchCheck) checkRedriven() {
	var openUntil client.Revision // the last commit of a job that never died
	for key, effect := range c.effects {
		if c.history.discarded[key] == "" {
			openUntil = max(openUntil, effect.CreateRevision)
		}
	}
	for key := range c.failures {
		if effect, committed := c.effects[key]; committed {
			assert.Greater(c.t, effect.CreateRevision, openUntil, "counts: %s has succeeded in time, and is counted as failed", key)
		}
	}
}

func (c *batchCheck) checkReasons(canceledJobs map[queue.ID]bool) {
	for key, f := range c.failures {
		var hasCause bool
		switch f.Reason {
		case batch.Dead:
			hasCause = c.history.discarded[key] == f.Job
		case batch.Expired:
			hasCause = slices.ContainsFunc(c.history.plan.roots, func(root batch.Item[task]) bool {
				return root.Value.effectKey() == key && root.Value.Expires
			})
		case batch.Removed:
			hasCause = canceledJobs[f.Job] || c.report.Value.Canceled
		}
		assert.True(c.t, hasCause, "reasons: %s has no cause for %+v", key, f)
	}
}

// addTo counts what the batch has exercised, for the log.
func (c *batchCheck) addTo(totals map[string]int) {
	status := c.report.Value.Status
	totals["batches"]++
	totals["jobs"] += status.Succeeded + status.Failed
	totals["waits"] += len(c.history.awaited)
	if status.Canceled {
		totals["canceled"]++
	}
	if status.Abandoned {
		totals["abandoned"]++
	}
	for _, f := range c.failures {
		totals[string(f.Reason)]++
	}
	for key := range c.history.discarded {
		if c.hasSucceeded(key) {
			totals["redriven"]++
		}
	}
}

// checkCleanup waits until the set has only the key of its Run, and those of the batches that are to stay.
func checkCleanup(t *testing.T, admin *client.Client, histories map[string]*history) {
	staying := []string{setPrefix + "collector/"}
	for id, h := range histories {
		if h.plan.keep > shortTime {
			staying = append(staying, "/"+id, setPrefix+"set")
		}
	}
	stays := func(key string) bool {
		return slices.ContainsFunc(staying, func(part string) bool { return strings.Contains(key, part) })
	}
	for began := time.Now(); ; bubble.Sleep(time.Second) {
		keys := slices.Sorted(maps.Keys(storedKeys(t, admin, layout.BatchRoot)))
		left := slices.DeleteFunc(keys, stays)
		if len(left) == 0 {
			return
		}
		require.Less(t, time.Since(began), 2*shortTime, "cleanup: these keys are left: %q", left)
	}
}

// checkResults allows only the results of dead letters, which a redrive after the batch's end writes again.
func checkResults(t *testing.T, admin *client.Client, histories map[string]*history) {
	var died []queue.ID
	for _, h := range histories {
		died = slices.AppendSeq(died, maps.Values(h.discarded))
	}
	for _, name := range allQueues {
		for key, kv := range storedKeys(t, admin, layout.QueuePrefix(name)+layout.QueueResults) {
			assert.True(t, slices.Contains(died, queue.ID(path.Base(key))), "cleanup: the result %s is left: %s", key, kv.Value)
		}
	}
}
