package console

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/observe/sampler"
)

const (
	// namedBatches is how many batches of one set get a finding of their own for one incident. One more counts the rest.
	namedBatches = 3
	// findingIDBytes is how much of a batch's ID a finding shows, so that the set's name is not cut off.
	findingIDBytes = 64
)

func (s scope) batchSet(name string) subject {
	return s.subject("Batch set "+name, "batches", "name", name)
}

func (s scope) batch(set, id string) subject {
	shown := id
	if len(id) > findingIDBytes {
		shown = string(cut([]byte(id), findingIDBytes)) + "…"
	}
	return s.subject("Batch "+shown+" of "+set, "batch", "name", set, "id", id)
}

// addBatchSets reports on the batches of a namespace. It returns the queues whose dead letters it has reported.
func (v *visitor) addBatchSets(ctx context.Context, r *report, in scope, ns sampler.Namespace) map[string]bool {
	reported := make(map[string]bool)
	for _, set := range ns.BatchSets {
		r.addUnswept(in, set)
		r.addUnsealed(in, set)
		if q, ok := ns.FollowUps(set.Name); ok && q.Dead > 0 {
			dead, _ := v.sampler.In(ns.Prefix).DeadFollowUps(ctx, set.Name) // after an error they are only counted
			r.addDeadFollowUps(in, set.Name, q, dead)
			reported[q.Name] = true
		}
	}
	return reported
}

func (r *report) addUnswept(in scope, set sampler.BatchSet) {
	if set.UnsweptSince.IsZero() {
		return
	}
	if set.SweepError != "" {
		r.explain(critical, runbookBatchUnswept, in.batchSet(set.Name), set.SweepError, "has a batch that %s cannot sweep", set.Sweeper)
		return
	}
	others := ""
	if set.Open > 1 {
		others = fmt.Sprintf(", which has %s open batches", count(set.Open))
	}
	r.add(critical, runbookBatchUnswept, in.batch(set.Name, set.Oldest.ID), "is not swept: no process calls Run for its set%s", others)
}

func (r *report) addUnsealed(in scope, set sampler.BatchSet) {
	named := set.Unsealed[:min(len(set.Unsealed), namedBatches)]
	for _, b := range named {
		r.add(warning, runbookBatchUnsealed, in.batch(set.Name, b.ID), "is not sealed: it started %s and gains no jobs", when(b.Started))
	}
	if len(named) < len(set.Unsealed) {
		r.add(warning, runbookBatchUnsealed, in.batchSet(set.Name), "has %s batches in all that are not sealed", count(len(set.Unsealed)))
	}
}

// addDeadFollowUps reports the dead letters of a set's queue. dead are those that could be read.
func (r *report) addDeadFollowUps(in scope, set string, q sampler.Queue, dead []sampler.DeadFollowUp) {
	named := dead[:min(len(dead), q.Dead, namedBatches)]
	for _, d := range named {
		r.explain(warning, runbookFollowUpDead, in.batch(set, d.Batch), d.Error, "has a dead follow-up")
	}
	if len(named) < q.Dead {
		letters := in.subject("Batch set "+set, "queue", "name", q.Name, "state", "dead")
		r.add(warning, runbookFollowUpDead, letters, "has %s in all", plural(q.Dead, "dead follow-up"))
	}
}
