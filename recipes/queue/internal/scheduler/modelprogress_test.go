package scheduler

import (
	"strings"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file has the model's reports of progress, and its checks of them.

// report stores a run's progress. A later run of the job, and a later report of the run, has a greater value.
func (w *simWorker) report(run *simRun) {
	run.progress = []byte(schema.Bound(int64(run.number)) + schema.Bound(w.now))
	run.j.StoreProgress(run.progress)
}

// checkProgress checks that no job's progress has gone back, and that only dead letters still have any. After an
// unstored retry, the next worker cannot know that the job has run, and leaves its progress to the lease.
func (x *sim) checkProgress() {
	last := make(map[string]string)
	for _, h := range x.hist {
		job, isProgress := strings.CutPrefix(h.kv.Key, schema.ProgressKey(""))
		if !isProgress || h.kv.Create == 0 {
			continue
		}
		x.seen.Reports++
		if string(h.kv.Value) < last[job] {
			x.fail("the progress of job %s goes back from %s to %s", job, last[job], h.kv.Value)
		}
		last[job] = string(h.kv.Value)
	}
	for _, kv := range x.list(schema.ProgressKey("")) {
		job := schema.Record(kv.Key)
		if _, dead := x.m[schema.DeadKey(job)]; !dead && !x.unstored[job] {
			x.fail("the progress of job %s has outlived it", job)
		}
	}
}
