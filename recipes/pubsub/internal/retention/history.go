package retention

import (
	"math"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// segmentsMax limits the segments of a history. The lightest two neighbors then hold at most 6/128 of the topic's time
// span, messages and bytes.
const segmentsMax = 128

// history is the pure logic of a store.History. Times are Unix milliseconds.
type history struct{ *store.History }

// last returns the newest segment, or the beginning of the topic.
func (h history) last() *store.Segment { return h.Previous(len(h.Segments)) }

// grew reports whether the latest pass has found new records.
func (h history) grew() bool { return len(h.Segments) > 0 && h.last().At >= h.At }

// total returns the messages and bytes of all segments.
func (h history) total() (sum store.Segment) {
	for _, s := range h.Segments {
		sum.Messages += s.Messages
		sum.Bytes += s.Bytes
	}
	return sum
}

// swept reports whether all records that were cut have been deleted.
func (h history) swept() bool { return h.Swept >= h.Trimmed.Until && h.Deleted >= h.Trimmed.Floor }

// differs reports whether h has changed in a way that must be saved. A later pass time alone is not saved (invariant 7).
func (h history) differs(before *store.History, r limits) bool {
	if h.Trimmed != before.Trimmed || !slices.Equal(h.Segments, before.Segments) {
		return true
	}
	if len(h.Segments) == 0 {
		return false
	}
	return h.Overhead != before.Overhead || r.Age > 0 && h.Jump != before.Jump
}

// clearCounts marks a segment as not counted.
func clearCounts(s *store.Segment) {
	s.Messages = 0
	s.Bytes = 0
}

// setOverhead discards the counts that were made with another overhead, if r limits bytes. The pass then counts again.
func (h history) setOverhead(r limits, overhead int64) {
	if r.Bytes <= 0 || h.Overhead == overhead {
		return
	}
	h.Overhead = overhead
	for i := range h.Segments {
		clearCounts(&h.Segments[i])
	}
}

// addCommit adds a commit to the newest segment, or starts another if that is full.
func (h history) addCommit(r limits, commit store.Segment) {
	last := h.last()
	if len(h.Segments) == 0 || r.isFull(*last) {
		h.Segments = append(h.Segments, commit)
		h.compact(0)
		return
	}
	commit.Messages += last.Messages
	commit.Bytes += last.Bytes
	*last = commit
}

// replace replaces segment i by its pieces, of which an empty segment has none.
func (h history) replace(i int, pieces []store.Segment) {
	whole := h.Segments[i]
	h.Segments = slices.Replace(h.Segments, i, i+1, pieces...)
	end := h.Previous(i + len(pieces))
	end.Floor = max(end.Floor, whole.Floor)
	if len(pieces) > 0 {
		end.Until = whole.Until
	}
}

// compact merges the lightest neighbors until segmentsMax are left. A merged segment has the date of the later one.
func (h history) compact(maxAge time.Duration) {
	for len(h.Segments) > segmentsMax {
		i := h.lightestPair(maxAge)
		earlier := h.Segments[i]
		later := &h.Segments[i+1]
		if earlier.Messages == 0 || later.Messages == 0 {
			clearCounts(later)
		} else {
			later.Messages += earlier.Messages
			later.Bytes += earlier.Bytes
		}
		h.Segments = slices.Delete(h.Segments, i, i+1)
	}
}

// lightestPair returns the first of the two neighbors that weigh least. Their weight is their largest share of the
// topic's time span, messages or bytes.
func (h history) lightestPair(maxAge time.Duration) int {
	total := h.total()
	span := abs(h.last().At - h.Segments[0].At)
	if maxAge > 0 {
		span = min(span, maxAge.Milliseconds())
	}
	share := func(part, all int64) float64 { return float64(part) / float64(max(all, 1)) }
	lightest := 0
	least := math.Inf(1)
	for i, b := range h.Segments[1:] {
		a := h.Segments[i]
		weight := max(
			share(abs(b.At-a.At)+abs(a.At-h.Previous(i).At), span),
			share(a.Messages+b.Messages, total.Messages),
			share(a.Bytes+b.Bytes, total.Bytes),
		)
		if weight < least {
			lightest = i
			least = weight
		}
	}
	return lightest
}

func abs(n int64) int64 { return max(n, -n) }
