package retention

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// segmentsMax limits the segments of a history. The lightest two neighbors
	// then hold at most 6/128 of the topic's time span, messages and bytes.
	segmentsMax = 128
	// A pass whose clock differs from the topic's by more than store.ClockSkew, or by more
	// than 1/skewShare of the maximum age, has seen a jump. A jump is accepted when
	// no other clock has contradicted it for jumpConfirm.
	skewShare   = 20
	jumpConfirm = 30 * time.Second
)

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

// countWith discards the counts that were made with another overhead, if r limits bytes. The pass then counts again.
func (h history) countWith(r limits, overhead int64) {
	if r.Bytes <= 0 || h.Overhead == overhead {
		return
	}
	h.Overhead = overhead
	for i := range h.Segments {
		h.Segments[i].Messages = 0
		h.Segments[i].Bytes = 0
	}
}

// observe takes the clock reading of a pass and returns the time of its segment.
//
// A reading far from Clock means that the topic was idle or that a clock is wrong.
// It is kept as Jump. A later pass that agrees with it accepts it, and any other
// discards it along with the times that it gave to segments. So one wrong clock
// among others neither expires messages early nor keeps them.
func (h history) observe(now int64, age time.Duration) int64 {
	h.Clock = cmp.Or(h.Clock, h.At, now)
	h.At = now
	skew := max(store.ClockSkew, age/skewShare).Milliseconds()
	agrees := func() bool { return abs(now-h.Clock) <= skew }
	j, trusted := h.Jump, h.Revision
	switch {
	case j.At == 0:
	case agrees() || now < j.At || (now < h.Clock) != (j.At < h.Clock):
		trusted = j.After
		for i := range h.Segments {
			if h.Segments[i].Until > j.After {
				h.Segments[i].At = max(now, h.Clock)
			}
		}
	case now-j.At < min(age, jumpConfirm).Milliseconds():
		return now
	default:
		h.accept(j, skew)
	}
	if !agrees() {
		h.Jump = store.Jump{At: now, After: trusted}
		return now
	}
	h.Clock, h.Jump = max(h.Clock, now), store.Jump{}
	for i := range h.Segments {
		h.Segments[i].At = min(h.Segments[i].At, h.Clock)
	}
	return h.Clock
}

// accept sets the clock to a jump. A jump back pulls later segments back with it;
// they get that time again when the clock returns.
func (h history) accept(j store.Jump, skew int64) {
	var returned int64
	switch by := j.At - h.Clock; {
	case by < 0:
		h.Rewound = -by
	case by >= h.Rewound-skew:
		returned, h.Rewound = h.Rewound, 0
	}
	h.Clock = j.At
	for i := range h.Segments {
		if s := &h.Segments[i]; s.Until <= j.After {
			s.At = min(s.At+returned, j.At)
		}
	}
}

func abs(n int64) int64 { return max(n, -n) }

// compact merges the lightest neighbors until segmentsMax are left.
func (h history) compact(age time.Duration) {
	for len(h.Segments) > segmentsMax {
		total := h.total()
		span := abs(h.last().At - h.Segments[0].At)
		if age > 0 {
			span = min(span, age.Milliseconds())
		}
		share := func(part, all int64) float64 { return float64(part) / float64(max(all, 1)) }
		lightest, least := 0, math.Inf(1)
		for i, b := range h.Segments[1:] {
			a := h.Segments[i]
			weight := max(share(abs(b.At-a.At)+abs(a.At-h.Previous(i).At), span),
				share(a.Messages+b.Messages, total.Messages), share(a.Bytes+b.Bytes, total.Bytes))
			if weight < least {
				lightest, least = i, weight
			}
		}
		a, b := h.Segments[lightest], &h.Segments[lightest+1]
		if a.Messages == 0 || b.Messages == 0 {
			b.Messages, b.Bytes = 0, 0
		} else {
			b.Messages, b.Bytes = a.Messages+b.Messages, a.Bytes+b.Bytes
		}
		h.Segments = slices.Delete(h.Segments, lightest, lightest+1)
	}
}

// horizon is what a pass may cut.
type horizon struct {
	now     int64           // the time that ages are measured at
	handled client.Revision // all groups and durable names have handled the topic up to it
	aged    client.Revision // nothing after it is cut for its age
	limit   client.Revision // nothing after it is cut
	// The records up to expired are old by the cluster's clock, so this host's reading needs no second pass to confirm it.
	expired client.Revision
	reading int64
}

// tooOld reports whether a segment may be cut for its age.
func (z horizon) tooOld(s store.Segment, age time.Duration) bool {
	end := s.At + age.Milliseconds()
	return end <= z.now && s.Until <= z.aged || end <= z.reading && s.Until <= z.expired
}

// cut removes the leading segments that exceed a limit of r.
func (h history) cut(r limits, z horizon) {
	rest := h.total()
	for len(h.Segments) > 0 && h.Segments[0].Until <= z.limit {
		s := h.Segments[0]
		// What is left without this segment must still reach the limit.
		rest.Messages -= s.Messages
		rest.Bytes -= s.Bytes
		over := r.Messages > 0 && rest.Messages >= r.Messages || r.Bytes > 0 && rest.Bytes >= r.Bytes ||
			r.Age > 0 && z.tooOld(s, r.Age) || r.Interest && s.Until <= z.handled
		if !over {
			return
		}
		h.Trimmed, h.Segments = store.Segment{Until: s.Until, At: s.At, Floor: s.Floor}, h.Segments[1:]
	}
}
