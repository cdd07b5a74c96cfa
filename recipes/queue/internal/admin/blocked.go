package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// blockedMax limits how many blocked groups Stats describes. Each costs the read of one item.
const blockedMax = 20

// BlockedGroup is a group whose job has been failing for long. Package queue documents the fields.
type BlockedGroup struct {
	Group, Job string
	Attempts   int
	Error      string
	Since      time.Time
}

// blockingClaims returns the claims of the jobs that block their groups, the first to fail first. A failing job of an
// ordered group always has a claim, so no other item needs to be read; see schema.Failing.
func blockingClaims(v *view) (blocking []*claim) {
	for _, c := range v.claimsByAge {
		if c.Group != "" && c.Failing.Blocks(v.now) {
			blocking = append(blocking, c)
		}
	}
	slices.SortStableFunc(blocking, func(a, b *claim) int { return cmp.Compare(a.Failing.Since, b.Failing.Since) })
	return blocking
}

// describeBlocked returns the groups that have been blocked longest.
func describeBlocked(ctx context.Context, v *view) (groups []BlockedGroup, _ error) {
	blocking := blockingClaims(v)
	for _, c := range blocking[:min(len(blocking), blockedMax)] {
		j, err := v.readJob(ctx, c.Key)
		if errors.Is(err, store.ErrNotFound) {
			continue
		}
		if err != nil {
			return nil, err
		}
		groups = append(groups, BlockedGroup{
			Group: c.Group, Job: j.Job, Attempts: j.Failures, Error: c.Failing.Error, Since: time.UnixMilli(c.Failing.Since),
		})
	}
	return groups, nil
}
