package retention

import (
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// Records are counted in segments of 1/pieceShare of the size limit. The oldest segment is split again while the
	// topic exceeds the limit by more than 1/excessShare.
	pieceShare  = 32
	excessShare = 16
)

// limits is the pure logic of a store.Retention.
type limits store.Retention

// sized reports whether the retention limits messages or bytes.
func (r limits) sized() bool { return r.Messages > 0 || r.Bytes > 0 }

// reached reports whether total is at or above a size limit.
func (r limits) reached(total store.Segment) bool {
	return r.Messages > 0 && total.Messages >= r.Messages || r.Bytes > 0 && total.Bytes >= r.Bytes
}

// farExceeded reports whether total is more than 1/excessShare above a size limit.
func (r limits) farExceeded(total store.Segment) bool {
	return r.Messages > 0 && total.Messages-r.Messages > r.Messages/excessShare ||
		r.Bytes > 0 && total.Bytes-r.Bytes > r.Bytes/excessShare
}

// isFull reports whether a segment takes no further commit.
func (r limits) isFull(s store.Segment) bool {
	return r.Messages > 0 && s.Messages >= r.Messages/pieceShare || r.Bytes > 0 && s.Bytes >= r.Bytes/pieceShare
}

// cutBounds is what a pass may cut.
type cutBounds struct {
	until       client.Revision // nothing after it is cut
	handled     client.Revision // all consumers have handled the topic up to it
	guard       guardBounds
	hostTime    int64 // the pass's clock reading
	trustedTime int64 // at most hostTime
}

// tooOld reports whether a segment may be cut for its age (invariant 4).
func (b cutBounds) tooOld(s store.Segment, maxAge time.Duration) bool {
	deadline := s.At + maxAge.Milliseconds()
	if s.Until <= b.guard.expired {
		return deadline <= b.hostTime // the cluster's clock confirms the reading
	}
	return s.Until <= b.guard.allowed && deadline <= b.trustedTime
}

// shouldCut reports whether the oldest segment is cut. rest is the size of the topic without it.
func (r limits) shouldCut(oldest, rest store.Segment, b cutBounds) bool {
	if oldest.Until > b.until {
		return false
	}
	byAge := r.Age > 0 && b.tooOld(oldest, r.Age)
	byInterest := r.Interest && oldest.Until <= b.handled
	return r.reached(rest) || byAge || byInterest
}

// cut removes the leading segments that exceed a limit of r (invariant 5).
func (h history) cut(r limits, b cutBounds) {
	rest := h.total()
	for len(h.Segments) > 0 {
		oldest := h.Segments[0]
		rest.Messages -= oldest.Messages
		rest.Bytes -= oldest.Bytes
		if !r.shouldCut(oldest, rest, b) {
			return
		}
		h.cutOldest()
	}
}

// cutOldest moves the beginning of the topic past the oldest segment.
func (h history) cutOldest() {
	oldest := h.Segments[0]
	h.Trimmed = store.Segment{Until: oldest.Until, At: oldest.At, Floor: oldest.Floor}
	h.Segments = h.Segments[1:]
}

// cutAt cuts up to a position, which may be inside a segment. The records up to it were published before a time.
func (h history) cutAt(end sequence.Position, before int64) {
	for len(h.Segments) > 0 && h.Segments[0].Until <= end.Revision {
		h.cutOldest()
		h.Trimmed.At = min(h.Trimmed.At, before)
	}
	if len(h.Segments) > 0 && end.Revision > h.Trimmed.Until {
		h.Trimmed = store.Segment{Until: end.Revision, At: before, Floor: end.From}
		clearCounts(&h.Segments[0])
	}
}

// firstWithRecords returns the oldest segment that is known to have had records. Every segment is added with some, but
// cutAt can leave an empty rest of one, without counts.
func (h history) firstWithRecords() (store.Segment, bool) {
	for i, s := range h.Segments {
		mayBeRest := i == 0 && h.Trimmed.Until > 0 && s.Messages == 0
		if !mayBeRest {
			return s, true
		}
	}
	return store.Segment{}, false
}

// cutEmpty cuts up to a revision up to which no record is left. That may be inside a segment, or after the last.
func (h history) cutEmpty(until client.Revision) {
	for len(h.Segments) > 0 && h.Segments[0].Until <= until {
		h.cutOldest()
	}
	h.Trimmed.Until = until
	if len(h.Segments) > 0 {
		clearCounts(&h.Segments[0])
	}
}

// raisedFloor returns the floor to save with h, or "" if the current one stays. It covers what is cut (invariant 1), and
// otherwise stays at the previous pass's revision, below the ids of publishes that are in flight.
func (h history) raisedFloor(current string, previous client.Revision) string {
	if current >= sequence.Bound(h.last().Until) {
		return ""
	}
	floor := sequence.Bound(max(previous, h.Trimmed.Until))
	if floor <= current {
		return ""
	}
	return floor
}

// keyRange is the keys from first up to, but without, end.
type keyRange struct{ first, end string }

// rangesUntil returns the runs of consecutive keys that were created up to a revision.
func rangesUntil(kvs []client.KV, until client.Revision) []keyRange {
	var ranges []keyRange
	for i, kv := range kvs {
		if kv.CreateRevision > until {
			continue
		}
		if i == 0 || kvs[i-1].CreateRevision > until {
			ranges = append(ranges, keyRange{first: kv.Key})
		}
		ranges[len(ranges)-1].end = kv.Key + "\x00"
	}
	return ranges
}
