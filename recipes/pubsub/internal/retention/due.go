package retention

import (
	"time"

	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// The interval between the passes of all clients is 1/passesPerAge of the maximum age, within these bounds.
	intervalMin  = 500 * time.Millisecond
	intervalMax  = 10 * time.Second
	passesPerAge = 20

	// Passes that are some time apart cannot bound a topic's size, so publishers also make one for each 1/volumeShare of
	// the byte limit that they publish. volumeMin keeps a tiny limit from causing a pass for each message.
	volumeShare = 4
	volumeMin   = 64 << 10

	// A client makes a round every roundPause, plus topicPause for each topic in the namespace.
	roundPause = 10 * time.Minute
	topicPause = 10 * time.Second
	// refusedPause is the least time between the rounds that a full store causes.
	refusedPause = time.Minute
)

// interval returns the time between two passes.
func (r limits) interval() time.Duration {
	if r.Age > 0 {
		return min(max(r.Age/passesPerAge, intervalMin), intervalMax)
	}
	return intervalMax
}

// idleAfter returns the time without a pass after which a topic is idle.
func (r limits) idleAfter() time.Duration { return 2 * r.interval() }

// trigger says why a client attempts a regular pass.
type trigger struct {
	gap time.Duration // the pass is skipped if the last one of any client is more recent
	// byVolume makes the pass start over if it is overtaken: it has then deleted nothing, and its publisher would go on.
	byVolume bool
}

// attemptDue reports whether a client attempts a pass, given the time since its last attempt and what it has published
// since its last pass.
func attemptDue(r limits, since time.Duration, messages, bytes int64) (why trigger, due bool) {
	interval := r.interval()
	manyMessages := r.Messages > 0 && messages > r.Messages/4
	manyBytes := r.Bytes > 0 && bytes > r.Bytes/4
	if manyMessages || manyBytes {
		interval = intervalMin
	}
	return trigger{gap: interval - interval/10}, since >= interval
}

// passDue reports whether an attempt that has read s goes on to a pass. Its client has published so many messages since
// its last pass.
func passDue(s *store.State, now time.Time, gap time.Duration, messages int64) bool {
	h := history{&s.History}
	r := limits(s.Retention)
	if r.Age > 0 && messages > 0 && !h.grew() {
		return true // they could not be dated as a tail; see tailDate
	}
	if r.sized() && len(h.Segments) > 0 {
		// A topic that turns over quickly counts as one with a short maximum age, since short-lived or many publishers
		// cannot tell that from their own counts.
		span := time.Duration(abs(now.UnixMilli()-h.Segments[0].At)+1) * time.Millisecond
		gap = min(gap, limits{Age: span}.interval())
	}
	return abs(now.UnixMilli()-h.At) >= gap.Milliseconds()
}

// passVolume returns the bytes between two passes by volume. It is zero without a byte limit, and for a limit that omits
// the overhead, whose consumers may rely on the time between passes.
func passVolume(s store.Settings) int64 {
	if s.Retention.Bytes <= 0 || !s.Overhead {
		return 0
	}
	return max(s.Retention.Bytes/volumeShare, volumeMin)
}

// overdue reports whether the topic has records that should have been deleted by now.
func overdue(s *store.State, now time.Time) bool {
	h := &s.History
	if h.Swept < h.Trimmed.Until {
		return true
	}
	if len(h.Segments) == 0 {
		return false
	}
	excess := now.Sub(time.UnixMilli(h.Segments[0].At)) - s.Retention.Age
	return excess > s.Retention.Age/10
}

// idle reports whether no client seems to make passes.
func idle(s *store.State, now time.Time) bool {
	return now.Sub(time.UnixMilli(s.History.At)).Abs() > limits(s.Retention).idleAfter()
}
