package group

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// StalledSince returns when a group's stall began, or the zero time. counts has the unhandled messages of each partition.
// It reads the oldest of them only if none has succeeded for long enough.
func StalledSince(ctx context.Context, t *store.Topic, progress *store.Progress, counts []int64, members *MemberSet) (time.Time, error) {
	now, succeeded := time.Now(), progress.Succeeded()
	if !attempt.StallPossible(now, succeeded) {
		return time.Time{}, nil
	}
	oldest, err := t.Oldest(ctx, progress, counts)
	if err != nil {
		return time.Time{}, err
	}
	pending := progress.Burials().Pending(now, succeeded)
	if oldest != nil {
		var owner *store.MemberInfo
		if claim, owned := members.Owners[oldest.Partition]; owned {
			owner = new(members.Members[claim.Member])
		}
		pending = append(pending, redelivery.Pending(now, oldest, progress.Cursor(oldest.Partition), owner))
	}
	return attempt.StalledSince(now, succeeded, pending), nil
}
