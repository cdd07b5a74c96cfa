package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// crashedMax limits how many items findMostCrashed reads.
const crashedMax = 8

// crashedJob is a job, and the number of workers that have died while they held it.
type crashedJob struct {
	id      string
	crashes int
}

// findMostCrashed returns the job with the most crashes, or zero if no claim has counted a crash.
//
// A job's crashes are the sum of two counts. A worker that adopts the job from a dead worker counts a crash in the
// claim. A retry, or the split of a chunk, moves the claim's count to the item. So a job that keeps crashing workers
// has a claim with a crash, and only the items of such claims are read.
func findMostCrashed(ctx context.Context, v *view) (crashedJob, error) {
	var candidates []*claim
	for _, c := range v.claims {
		if c.Crashes != 0 {
			candidates = append(candidates, c)
		}
	}
	slices.SortFunc(candidates, byMostCrashes)
	candidates = candidates[:min(len(candidates), crashedMax)]

	var most crashedJob
	for _, c := range candidates {
		j, err := v.readJob(ctx, c.Key)
		if errors.Is(err, store.ErrNotFound) {
			continue
		}
		if err != nil {
			return crashedJob{}, err
		}
		if j.Crashes > most.crashes {
			most = crashedJob{id: firstRemainingID(j), crashes: j.Crashes}
		}
	}
	return most, nil
}

func byMostCrashes(a, b *claim) int {
	return cmp.Or(cmp.Compare(b.Crashes, a.Crashes), strings.Compare(a.Key, b.Key))
}

// firstRemainingID returns the ID of a single job or, for a chunk, the ID of its first job that has not ended.
func firstRemainingID(j Job) string {
	for part := range j.Chunk {
		if !j.ended().Has(part) {
			return schema.PartID(j.Job, part)
		}
	}
	return j.Job
}
