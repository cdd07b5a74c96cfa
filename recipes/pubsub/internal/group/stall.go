package group

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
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
	if oldest == nil {
		return time.Time{}, err
	}
	work := workOf(oldest, progress.Cursor(oldest.Partition), members, now)
	return attempt.StalledSince(now, succeeded, []attempt.Pending{work}), nil
}

// workOf describes an unhandled message for the rule. It counts as running if it has an owner and waits for no retry.
func workOf(m *store.Message, cur *store.Cursor, members *MemberSet, now time.Time) attempt.Pending {
	work, offset := attempt.Pending{Since: time.UnixMilli(m.Time)}, m.Offset.String()
	retry := time.UnixMilli(cur.Retries[offset])
	switch {
	case cur.Failures[offset] > 1, cur.Delays[offset] > 0, cur.Repeats[offset] > 0:
		work.Postponed = work.Since // the cursor does not have the time of the first attempt
	case cur.Failures[offset] == 1:
		work.Postponed = retry
	}
	if owner, owned := members.Owners[m.Partition]; owned && !retry.After(now) {
		work.Timeout = m.Timeout(time.Duration(members.Members[owner.Member].Timeout) * time.Millisecond)
	}
	return work
}
