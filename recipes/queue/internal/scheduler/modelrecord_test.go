package scheduler

import (
	"strings"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file has the simulators' record of finished jobs, and their checks of invariant 15.

// pageOf returns the put of a job's page.
func pageOf(it *schema.Item, state string) *schema.Op {
	return new(schema.Keep{Seconds: 60, Jobs: 1}.Put(schema.Finished{Item: it, State: state}))
}

// canceledPage is a Config.RecordCanceled.
func canceledPage(j Job) *schema.Op { return pageOf(j.Item(), schema.Canceled) }

// success returns the end of a job that has succeeded, with its page.
func success(j Job) End { return End{Kind: Done, Record: pageOf(j.Item(), schema.Succeeded)} }

func isPage(op schema.Op) bool {
	return op.Kind == schema.OpPut && strings.HasPrefix(op.Key, schema.FinishedPrefix)
}

// recorded returns the states in which jobs were recorded, also in pages that were overwritten since.
func (s *store) recorded() map[string][]string {
	states := make(map[string][]string)
	for _, h := range s.hist {
		if strings.HasPrefix(h.kv.Key, schema.FinishedPrefix) {
			for _, f := range schema.DecodePage(h.kv.Value) {
				states[f.Item.Job] = append(states[f.Item.Job], f.State)
			}
		}
	}
	return states
}

// checkRecord checks that each job is a dead letter or was recorded once, with its true outcome.
func (x *sim) checkRecord(jobs map[string]*schema.Item) {
	recorded := x.recorded()
	for job, it := range jobs {
		states := recorded[job]
		if _, dead := x.m[schema.DeadKey(job)]; dead && len(states) == 0 {
			continue
		}
		if len(states) != 1 {
			x.fail("job %s is recorded as %v", job, states)
			continue
		}
		if !x.endedAs(it, states[0]) {
			x.fail("job %s is recorded as %s, with %d runs and %d effects", job, states[0], x.runs[job], x.effects[job])
		}
		if _, _, packed := schema.ParsePartID(job); packed && states[0] == schema.Canceled {
			x.seen.CanceledParts++
		}
	}
}

// endedAs reports whether a state agrees with what has happened to a job.
func (x *sim) endedAs(it *schema.Item, state string) bool {
	_, dead := x.m[schema.DeadKey(it.Job)]
	_, expired := x.m[schema.ResultKey(it.Job)]
	committed := x.effects[it.Job] > 0
	switch {
	case dead:
		return false
	case expired:
		return state == schema.Expired
	case committed:
		return state == schema.Succeeded
	case state == schema.Succeeded:
		return string(it.Payload) != "tx" && x.runs[it.Job] > 0
	}
	return state == schema.Canceled && x.cancelled[it.Job]
}

// withPage adds its page to a job's success, if the queue has a record.
func (w *world) withPage(j Job, e End) End {
	if w.recording && e.Kind == Done {
		e.Record = pageOf(j.Item(), schema.Succeeded)
	}
	return e
}

// checkRecord checks that the record has each task that has succeeded, once, and no other.
func (w *world) checkRecord() {
	recorded := w.recorded()
	for _, id := range w.succeeded {
		if len(recorded[id]) != 1 {
			w.fail("%s is recorded as %v", id, recorded[id])
		}
	}
	if len(recorded) != len(w.succeeded) {
		w.fail("%d tasks are recorded, and %d have succeeded", len(recorded), len(w.succeeded))
	}
}
