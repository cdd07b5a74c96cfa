package redelivery

import (
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// blockedHold is how long the report outlasts its cause, so that a cause that keeps returning is logged once.
	blockedHold = 15 * time.Second
	// quickRetryMax is how long a failing message may take before its key is stuck.
	quickRetryMax = time.Second
	// longCallMin is the least time after which the key of a running message is stuck.
	longCallMin = 10 * time.Second
	// longFirstCall is that time while no call has returned to compare it with.
	longFirstCall = time.Minute
)

// Window is the state of the messages that a partition's owner has read.
type Window struct {
	Full       bool
	Ready      bool  // a message is ready for a slot
	Unfinished []Key // the key of each unfinished message
}

// Key is the state of a key's current message.
type Key struct {
	Began   time.Time // when this owner first tried it, or zero
	Failing bool      // it has failed or is snoozed
}

// Blocked follows a window over time. The zero value is not blocked. It is not safe for concurrent use.
type Blocked struct{ until time.Time }

// Update reports whether the partition is blocked: the window is full, no message is ready for a slot, and most
// messages have a stuck key (rule report-blocked). Any other full window is a backlog.
func (b *Blocked) Update(now time.Time, s Slots, w Window) bool {
	if len(w.Unfinished) == 0 {
		b.until = time.Time{}
	} else if w.Full && !w.Ready && w.mostlyStuck(now, s) {
		b.until = now.Add(blockedHold)
	}
	return now.Before(b.until)
}

func (w Window) mostlyStuck(now time.Time, s Slots) bool {
	stuck := 0
	for _, key := range w.Unfinished {
		if key.stuck(now, s) {
			stuck++
		}
	}
	return 2*stuck > len(w.Unfinished)
}

func (k Key) stuck(now time.Time, s Slots) bool {
	elapsed := now.Sub(k.Began)
	switch {
	case k.Began.IsZero():
		return false
	case k.Failing:
		return elapsed >= quickRetryMax
	case !s.Free:
		return false
	case s.Slowest == 0:
		return elapsed >= longFirstCall
	}
	return elapsed >= max(longCallMin, slowFactor*s.Slowest)
}

// Pending describes an unhandled message for [attempt.StalledSince], which decides whether the group is stalled
// (rule report-stalled). owner is the owner of the message's partition, or nil. The message counts as running if the
// partition has an owner and the message waits for no retry.
func Pending(now time.Time, m *store.Message, cur *store.Cursor, owner *store.MemberInfo) attempt.Pending {
	pending := attempt.Pending{Since: time.UnixMilli(m.Time)}
	offset := m.Offset.String()
	retry := time.UnixMilli(cur.Retries[offset])
	switch {
	case cur.Failures[offset] > 1, cur.Delays[offset] > 0, cur.Repeats[offset] > 0:
		pending.Postponed = pending.Since // the cursor does not have the time of the first attempt
	case cur.Failures[offset] == 1:
		pending.Postponed = retry
	}
	if owner != nil && !retry.After(now) {
		pending.Timeout = m.Timeout(time.Duration(owner.Timeout) * time.Millisecond)
	}
	return pending
}
