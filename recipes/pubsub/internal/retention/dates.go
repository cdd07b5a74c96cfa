package retention

import (
	"cmp"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// A reading that differs from the topic's clock by more than store.ClockSkew and 1/skewShare of the maximum age is
	// a jump. A jump is accepted when no other reading has contradicted it for jumpConfirm.
	skewShare   = 20
	jumpConfirm = 30 * time.Second
)

// observe takes the clock reading of a pass and returns the date of its segment.
//
// A reading far from Clock means that the topic was idle or that a clock is wrong. It is kept as Jump, for a later pass
// to accept or discard. So one wrong clock among others neither expires messages early nor keeps them.
func (h history) observe(now int64, maxAge time.Duration) int64 {
	h.Clock = cmp.Or(h.Clock, h.At, now)
	h.At = now
	skew := max(store.ClockSkew, maxAge/skewShare).Milliseconds()
	trusted := h.Revision // segments up to it have trusted dates
	switch {
	case h.Jump.At == 0:
	case h.contradictsJump(now, skew):
		trusted = h.Jump.After
		h.redateAfter(trusted, max(now, h.Clock))
	case now-h.Jump.At < min(maxAge, jumpConfirm).Milliseconds():
		return now
	default:
		h.acceptJump(skew)
	}
	if !h.agrees(now, skew) {
		h.Jump = store.Jump{At: now, After: trusted}
		return now
	}
	h.Jump = store.Jump{}
	h.Clock = max(h.Clock, now)
	for i := range h.Segments {
		h.Segments[i].At = min(h.Segments[i].At, h.Clock)
	}
	return h.Clock
}

// agrees reports whether a reading is close to the topic's clock.
func (h history) agrees(now, skew int64) bool { return abs(now-h.Clock) <= skew }

// contradictsJump reports whether a reading cannot come from the clock that has made the jump.
func (h history) contradictsJump(now, skew int64) bool {
	opposite := (now < h.Clock) != (h.Jump.At < h.Clock)
	return h.agrees(now, skew) || now < h.Jump.At || opposite
}

// redateAfter sets the date of the segments after a revision.
func (h history) redateAfter(after client.Revision, date int64) {
	for i := range h.Segments {
		if h.Segments[i].Until > after {
			h.Segments[i].At = date
		}
	}
}

// acceptJump sets the topic's clock to the jump. A jump back moves later dates back with it, and they move forward again
// when the clock returns.
func (h history) acceptJump(skew int64) {
	var forward int64
	distance := h.Jump.At - h.Clock
	switch {
	case distance < 0:
		h.Rewound = -distance
	case distance >= h.Rewound-skew:
		forward = h.Rewound
		h.Rewound = 0
	}
	h.Clock = h.Jump.At
	for i := range h.Segments {
		s := &h.Segments[i]
		if s.Until <= h.Jump.After {
			s.At = min(s.At+forward, h.Clock)
		}
	}
}

// tailDate returns the date of the tail, and whether that gets a segment of its own. Only the records up to marked count
// as the tail, because a fresh record can have an old timestamp.
func (h history) tailDate(r limits, now int64, marked client.Revision) (date int64, ok bool) {
	date = h.last().At + r.idleAfter().Milliseconds()
	return date, h.grew() && now > date && marked > h.Revision
}
