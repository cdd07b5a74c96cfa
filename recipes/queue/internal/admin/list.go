package admin

import (
	"context"
	"encoding/json"
	"errors"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/internal/listing"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// Jobs yields the jobs that match. A chunk's jobs come one by one.
func (a *Admin) Jobs(ctx context.Context, f Filter) iter.Seq2[Job, error] {
	jobs := a.storedJobs(ctx, f)
	if isFinished(f.State) {
		jobs = a.finishedJobs(ctx, f)
	}
	return func(yield func(Job, error) bool) {
		n := 0
		for j, err := range jobs {
			n++
			if !yield(j, err) || n == f.Limit {
				return
			}
		}
	}
}

// storedJobs yields the items' jobs or the dead letters that match, at one revision and without a limit.
func (a *Admin) storedJobs(ctx context.Context, f Filter) iter.Seq2[Job, error] {
	return func(yield func(Job, error) bool) {
		starts := make(map[string]map[string]int64)
		emit := func(j Job) bool {
			if j.Cursor() <= f.After {
				return true
			}
			err := setStarted(ctx, a.store.Latest(), &j, starts)
			return yield(j, err) && err == nil
		}
		err := a.eachItem(ctx, f, true, func(item Job) bool {
			for _, j := range item.jobs() {
				if !emit(j) {
					return false
				}
			}
			return true
		})
		if err != nil {
			yield(Job{}, err)
		}
	}
}

// eachItem calls visit with the items that exist now and match, from that of the filter's cursor on, until it returns
// false. Without snapshot, it outlasts compactions and leaves out items that move meanwhile.
func (a *Admin) eachItem(ctx context.Context, f Filter, snapshot bool, visit func(Job) bool) error {
	if err := f.checkStored(); err != nil {
		return err
	}
	position := listing.Of(ctx)
	r := a.store.SnapshotAt(client.Revision(position.Revision))
	now := time.Now().UnixMilli()
	claims, err := readClaims(ctx, r, schema.ClaimPrefix)
	if err != nil {
		return err
	}
	ranges, err := a.rangesOf(ctx, f, claims, now)
	if err != nil {
		return err
	}
	began := r.Revision
	position.Revision = int64(began)
	if !snapshot {
		r = a.store.Latest()
	}
	from, _, inChunk := strings.Cut(f.After, "#")
	if !inChunk {
		from += "\x00"
	}
	sift := sifter{source: source{client: a.store.Client, reader: r}, filter: f, now: now, claims: claims, pageKeys: store.PageSize}
	for kv, err := range sift.itemsIn(ctx, rangesFrom(ranges, from)) {
		if err != nil {
			return err
		}
		j := jobOf(kv, claims, now)
		if kv.CreateRevision > began || !f.matches(j) {
			position.Cursor = j.Cursor()
		} else if !visit(j) {
			return nil
		}
	}
	return nil
}

// listKeys returns the wanted keys in some ranges, without their values. It reads at one revision, so that it misses no job
// that moves, unless that revision is compacted meanwhile.
func (a *Admin) listKeys(ctx context.Context, ranges []store.Range, wanted func(key string) bool) ([]client.KV, error) {
	keys, err := keysIn(ctx, a.store.Snapshot(), ranges, wanted)
	if errors.Is(err, client.ErrCompacted) {
		return keysIn(ctx, a.store.Latest(), ranges, wanted)
	}
	return keys, err
}

func keysIn(ctx context.Context, r *store.Reader, ranges []store.Range, wanted func(key string) bool) (keys []client.KV, _ error) {
	for _, part := range ranges {
		for kv, err := range r.Keys(ctx, part) {
			if err != nil {
				return nil, err
			}
			if wanted(kv.Key) {
				keys = append(keys, kv)
			}
		}
	}
	return keys, nil
}

// rangesFrom returns the parts of ranges that are at or after a key.
func rangesFrom(ranges []store.Range, from string) (rest []store.Range) {
	for _, keys := range ranges {
		keys.From = max(keys.From, from)
		if keys.From < keys.End {
			rest = append(rest, keys)
		}
	}
	return rest
}

// itemsIn yields the items of ranges. Consecutive ranges of one key, such as those of running jobs, are read together.
func (s *sifter) itemsIn(ctx context.Context, ranges []store.Range) iter.Seq2[client.KV, error] {
	return func(yield func(client.KV, error) bool) {
		for left := ranges; len(left) > 0; {
			var items iter.Seq2[client.KV, error]
			single := leadingKeys(left)
			switch {
			case len(single) > 0:
				items = s.reloaded(ctx, single, func(_, now client.KV) bool { return now.CreateRevision != 0 })
			case s.suits(left[0]):
				items = s.items(ctx, left[0])
			default:
				items = s.reader.Items(ctx, left[0])
			}
			for kv, err := range items {
				if !yield(kv, err) || err != nil {
					return
				}
			}
			left = left[max(len(single), 1):]
		}
	}
}

// leadingKeys returns the keys of the first ranges that have only one.
func leadingKeys(ranges []store.Range) (keys []client.KV) {
	for _, r := range ranges {
		if r != store.Only(r.From) {
			break
		}
		keys = append(keys, client.KV{Key: r.From})
	}
	return keys
}

// futureOf is the range of a shard's items that are due after now.
func futureOf(n int, now int64) store.Range {
	return store.Range{From: schema.DueKey(n, now+1, ""), End: keyrange.PrefixEnd(schema.DueOf(n))}
}

// rangesOf returns where the jobs of a filter's state and tenant can be, in ascending order and without overlaps.
func (a *Admin) rangesOf(ctx context.Context, f Filter, claims map[string]*claim, now int64) (ranges []store.Range, _ error) {
	switch {
	case f.State == Dead:
		return []store.Range{store.Below(schema.DeadPrefix)}, nil
	case f.State == "" && f.Tenant == "":
		return []store.Range{store.Below(schema.ItemPrefix)}, nil
	case f.State != Running:
		q, err := a.store.Load(ctx)
		if err != nil {
			return nil, err
		}
		for _, n := range q.All() {
			if f.Tenant == "" {
				ranges = append(ranges, rangeWithoutTenant(n, f.State, now))
			}
			if q.HasTenants() && f.Group == "" {
				ranges = append(ranges, lineRanges(n, f)...)
			}
		}
	}
	hash := f.hash()
	for key, c := range claims { // a claim can put a job into another state than its key does
		isCovered := stateAt(schema.DueTime(key), now) == f.State || f.State != Running && schema.IsDue(schema.LineOf(key))
		if c.state(now) == f.State && !isCovered && (hash == "" || hash == schema.TenantOf(key)) {
			ranges = append(ranges, store.Only(key))
		}
	}
	slices.SortFunc(ranges, func(a, b store.Range) int { return strings.Compare(a.From, b.From) })
	return ranges, nil
}

// rangeWithoutTenant returns the range of a shard's ready or delayed items that have no tenant.
func rangeWithoutTenant(n int, state string, now int64) store.Range {
	future := futureOf(n, now)
	if state == Ready {
		return store.Range{From: schema.ItemsOf(n), End: future.From}
	}
	return future
}

// setStarted looks up when a running job has started. cache has the start times that were read, by worker and job.
func setStarted(ctx context.Context, r *store.Reader, j *Job, cache map[string]map[string]int64) error {
	starts, ok := cache[j.Worker]
	if !ok && j.Worker != "" {
		kv, err := r.Get(ctx, schema.StartsKey(j.Worker))
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return err
		}
		_ = json.Unmarshal(kv.Value, &starts) // only for display
		cache[j.Worker] = starts
	}
	if started := starts[j.Job]; started >= j.Due { // else it is that of an earlier attempt
		j.Started = started
	}
	return nil
}
