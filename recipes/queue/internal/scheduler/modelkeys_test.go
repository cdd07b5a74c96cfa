package scheduler

import (
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file has the model's removals of jobs, and its checks of what they and unique keys leave behind.

// remove cancels a job that is not packed, in any state.
func (x *sim) remove() {
	items := x.list(schema.ItemPrefix)
	if len(items) == 0 {
		return
	}
	it := decode(items[x.r.Intn(len(items))])
	if it.Chunk > 0 || it.Expires > 0 { // a job that is canceled as it expires is counted, but has no result
		return
	}
	x.seen.Removals++
	x.cancelled[it.Job] = true
	signal := schema.Put(schema.CancelKey(it.Job), nil)
	deleteProgress := schema.Delete(schema.ProgressKey(it.Job))
	x.txn(schema.Txn{Then: []schema.Op{schema.Delete(it.Key), schema.FreeUnique(it), signal, deleteProgress, *pageOf(it, schema.Canceled)}})
}

// inUse reports whether an old span has an item, or a live worker's claim of a group's job.
func (x *sim) inUse(span schema.Span) bool {
	next := span.First + span.Shards
	claimsGroup := func(key string) bool {
		_, lives := x.m[schema.WorkerKey(schema.Record(key))]
		return lives && len(schema.ClaimedGroups(x.m[key])) > 0
	}
	return len(x.span(schema.ItemsOf(span.First), schema.ItemsOf(next))) > 0 ||
		slices.ContainsFunc(x.span(schema.JournalsOf(span.First), schema.JournalsOf(next)), claimsGroup)
}

// checkOverlap checks that no worker with a session runs another job of the group, even if that job's item is gone.
func (w *simWorker) checkOverlap(it *schema.Item) {
	for _, other := range w.workers {
		if !other.up || !w.alive(other.id) || !w.alive(w.id) {
			continue
		}
		for _, run := range other.jobs {
			inHandler := !run.busy && !run.fencing
			if inHandler && run.it.Group == it.Group && run.it.Job != it.Job {
				w.fail("job %s of group %s starts while %s runs", it.Job, it.Group, run.it.Job)
			}
		}
	}
}

// noteLate records the unique keys that a write frees after its sender has given it up (invariant 10).
func (x *sim) noteLate(t schema.Txn) {
	for _, key := range x.choose(t).keys() {
		if strings.HasPrefix(key, schema.UniqueKey("")) {
			x.mayLack[string(x.m[key].Value)] = true
		}
	}
}

// checkKeysHeld checks invariant 13: a job that has not started has its unique key, unless a worker's journal lists it.
func (x *sim) checkKeysHeld() {
	claimed := make(map[string]bool)
	for _, kv := range x.list(schema.ClaimPrefix) {
		entries, _ := schema.DecodeJournal(kv.Value)
		for _, e := range entries {
			claimed[e.Key] = claimed[e.Key] || !schema.IsParked(kv.Key) || e.Crashes > 0 || e.Started
		}
	}
	for _, kv := range x.list(schema.ItemPrefix) {
		it := decode(kv)
		_, held := x.m[schema.UniqueKey(it.Unique)]
		started := x.runs[it.Job] > 0 || x.acquitted[it.Job] > 0 // a claim that is lost with its session counts too
		excused := claimed[it.Key] || started || x.mayLack[it.Job] || it.Expired(x.now)
		if hasStartKey(it) && !held && !excused {
			x.fail("job %s waits without its unique key", it.Job)
		}
	}
}

// checkIdle lets the workers of the empty queue come to rest, and checks that they hold no keys (invariant 14).
func (x *sim) checkIdle() {
	if keys := x.list(schema.UniqueKey("")); len(keys) > 0 {
		x.fail("the unique key of %s is left", keys[0].Value)
	}
	x.seen.Restored = x.countRestored()
	for range 200 {
		if len(x.held()) == 0 {
			return
		}
		for range 100 {
			x.step(true)
		}
	}
	x.fail("idle workers hold %v", x.held())
}

// held returns what the workers have of the shards in use.
func (x *sim) held() (all []map[string]int) {
	for _, w := range x.workers {
		for _, n := range x.conf.All() {
			if s := w.shards[n]; w.up && s != nil && len(s.remains()) > 0 {
				all = append(all, s.remains())
			}
		}
	}
	return all
}

// countRestored counts the unique keys that were put more than once.
func (x *sim) countRestored() (n int) {
	seen := make(map[string]bool)
	for _, h := range x.hist {
		if h.kv.Create != 0 && strings.HasPrefix(h.kv.Key, schema.UniqueKey("")) {
			if seen[h.kv.Key] {
				n++
			}
			seen[h.kv.Key] = true
		}
	}
	return n
}
