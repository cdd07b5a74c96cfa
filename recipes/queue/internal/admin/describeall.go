package admin

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// DescribeQueued is [Admin.Describe] for many IDs, with one listing in place of a search for each. It returns the jobs and dead
// letters by their IDs. The caller looks up the others, which may have finished or moved. For a few IDs it returns none.
func (a *Admin) DescribeQueued(ctx context.Context, ids []string) (map[string]Job, error) {
	if len(ids) <= lookupsMax {
		return nil, nil
	}
	wanted := make(map[string]bool, len(ids))
	for _, id := range ids {
		wanted[id] = true
	}
	keys, err := a.keysOfJobs(ctx, wanted)
	if err != nil {
		return nil, err
	}
	jobs, err := a.jobsAt(ctx, keys, wanted)
	if err != nil {
		return nil, err
	}
	progress, err := getAll(ctx, a.store.Client, len(jobs), func(i int) client.Op { return client.OpGet(schema.ProgressKey(jobs[i].Job)) })
	if err != nil {
		return nil, err
	}
	found := make(map[string]Job, len(jobs))
	starts := make(map[string]map[string]int64)
	for i, j := range jobs {
		j.Progress = firstOf(progress[i]).Value
		if err := setStarted(ctx, a.store.Latest(), &j, starts); err != nil {
			return nil, err
		}
		found[j.Job] = j
	}
	return found, nil
}

// keysOfJobs returns the keys that can hold the wanted jobs. It lists the items only if more than a few are no dead letters.
func (a *Admin) keysOfJobs(ctx context.Context, wanted map[string]bool) ([]client.KV, error) {
	letters, err := a.LettersNamed(ctx, slices.Sorted(maps.Keys(wanted)))
	if err != nil || len(wanted)-len(letters) <= lookupsMax {
		return letters, err
	}
	endings := make(map[string]bool)
	for id := range wanted {
		segmentsOf(id).addTo(endings)
	}
	items, err := a.keysEndingIn(ctx, endings, schema.ItemPrefix)
	return append(letters, items...), err
}

// jobsAt returns the wanted jobs that are still at some keys.
func (a *Admin) jobsAt(ctx context.Context, keys []client.KV, wanted map[string]bool) (jobs []Job, _ error) {
	claims, err := readClaims(ctx, a.store.Latest(), schema.ClaimPrefix)
	if err != nil {
		return nil, err
	}
	now := time.Now().UnixMilli()
	for kv, err := range a.withValues(ctx, keys) {
		if err != nil {
			return nil, err
		}
		for _, j := range jobOf(kv, claims, now).jobs() {
			if wanted[j.Job] {
				jobs = append(jobs, j)
			}
		}
	}
	return jobs, nil
}
