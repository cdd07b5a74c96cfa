package admin

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file lets Purge follow the jobs that workers forward to their tenants' home shards. A scan misses such a job: it
// looks running while it is claimed for the move, and new afterwards. So Purge first notes the jobs that are away from
// their homes, and after its scan deletes the rest of those in rounds. No job is added, so the rounds end.

const (
	// forwardWait is how long Purge waits for claimed jobs to arrive at home. Those that do not are really running.
	forwardWait = time.Second
	// forwardPause is the time between two rounds, if the first has only found such jobs.
	forwardPause = 50 * time.Millisecond
)

// awayJobs are the jobs of tenants with limits that were not in their home shards when a purge began.
type awayJobs struct {
	admin   *Admin
	queue   *store.Queue
	filter  Filter
	records map[string]bool // of those that may still have to be deleted
}

// noteAwayJobs lists the jobs that can be forwarded during a purge. It sends no request if no tenant has limits.
func (a *Admin) noteAwayJobs(ctx context.Context, q *store.Queue, f Filter) (*awayJobs, error) {
	away := &awayJobs{admin: a, queue: q, filter: f}
	hasLimits := q.IsLimited(f.hash()) || f.Tenant == "" && q.HasLimits()
	if !hasLimits || f.State == Dead || f.State == Running || f.Group != "" {
		return away, nil
	}
	var ranges []store.Range
	for _, shard := range q.All() {
		if f.Tenant == "" || shard != q.Home(f.hash()) {
			ranges = append(ranges, lineRanges(shard, f)...)
		}
	}
	_, err := away.list(ctx, ranges, func(key string) bool { return away.isAway(key) && key > f.After })
	return away, err
}

func (w *awayJobs) isAway(key string) bool {
	tenant := schema.TenantOf(key)
	return w.queue.IsLimited(tenant) && w.queue.Home(tenant) != schema.ShardOf(key)
}

// list returns the wanted keys in some ranges, and makes them the jobs to follow.
func (w *awayJobs) list(ctx context.Context, ranges []store.Range, wanted func(key string) bool) ([]client.KV, error) {
	keys, err := w.admin.listKeys(ctx, ranges, wanted)
	w.records = make(map[string]bool, len(keys))
	for _, kv := range keys {
		w.records[schema.Record(kv.Key)] = true
	}
	return keys, err
}

// purge deletes those of the jobs that are left and match.
func (w *awayJobs) purge(ctx context.Context, r remover) error {
	lastProgress := time.Now()
	for len(w.records) > 0 && !w.filter.isReached(r.Done()) {
		followed, purged := len(w.records), r.Done()
		err := w.round(ctx, r)
		switch {
		case err != nil:
			return err
		case r.Done() > purged || len(w.records) < followed:
			lastProgress = time.Now()
		case time.Since(lastProgress) >= forwardWait:
			return nil
		case !backoff.Sleep(ctx, forwardPause):
			return retry.Why(ctx)
		}
	}
	return nil
}

// round deletes the jobs that are not claimed, and stops following those that do not match or have started at home.
func (w *awayJobs) round(ctx context.Context, r remover) error {
	var ranges []store.Range
	for _, shard := range w.queue.All() {
		ranges = append(ranges, lineRanges(shard, w.filter)...)
	}
	keys, err := w.list(ctx, ranges, func(key string) bool { return w.records[schema.Record(key)] })
	if err != nil || len(keys) == 0 {
		return err
	}
	claims, err := readClaims(ctx, w.admin.store.Latest(), schema.ClaimPrefix)
	if err != nil {
		return err
	}
	now := time.Now().UnixMilli()
	for kv, err := range w.admin.withValues(ctx, keys) {
		if err != nil {
			return err
		}
		j := jobOf(kv, claims, now)
		switch {
		case j.State == Running && w.isAway(j.Key): // the next round looks again
		case j.State == Running || !w.filter.matches(j):
			delete(w.records, schema.Record(j.Key))
		case !w.filter.isReached(r.selected()):
			if err := r.add(ctx, j); err != nil {
				return err
			}
		}
	}
	return r.Flush(ctx)
}
