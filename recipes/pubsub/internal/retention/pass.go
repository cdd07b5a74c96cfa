package retention

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// A segment that is counted is split into pieces of 1/pieceShare of the size
	// limit. The oldest one is split again while the topic exceeds the limit by more
	// than 1/excessShare.
	pieceShare  = 32
	excessShare = 16
)

// limits is the pure logic of a store.Retention.
type limits store.Retention

// passStore is the part of the store that a pass uses.
type passStore interface {
	// save writes the history and raises the floor to a bound, unless that is empty.
	// It returns false if another pass has written since s was read.
	save(ctx context.Context, s *store.State, floor string) (bool, error)
	// commits yields the commits in (from, until] as segments without times. It adds overhead bytes for each record.
	commits(ctx context.Context, from sequence.Position, until client.Revision, overhead int64, yield func(store.Segment) bool) error
	// Since returns the position before the first record in (from, until] that was
	// published at a time or later, or else the position after until.
	Since(ctx context.Context, from sequence.Position, until client.Revision, ms int64) (sequence.Position, error)
	// handled returns the revision up to which all groups and durable names have
	// handled the records after from, or until if that is lower.
	handled(ctx context.Context, from sequence.Position, until client.Revision) (client.Revision, error)
	// countLosses adds the records that are cut and not yet deleted to the losses of consumers.
	countLosses(ctx context.Context, s *store.State) error
	// sweep deletes the records from an id on that were created up to a revision.
	sweep(ctx context.Context, from string, until client.Revision) (int64, error)
}

// pass is one round of trimming: it adds a segment for the records since the last
// pass, cuts the segments that exceed the retention, and deletes their keys. Passes
// of different processes may overlap; the first to save wins.
type pass struct {
	store.State
	aged  client.Revision // later records are too fresh to be cut for their age
	topic passStore
	// exact goes by this host's clock and the times of the records, and may cut the
	// newest segment for its age or size. Otherwise that is left to the next pass, so
	// that the floor stays below the ids of publishes that are in flight.
	exact   bool
	expired client.Revision // see horizon
	hasTail bool            // dateTail has added a segment
}

// dateTail adds a segment for the records that followed the previous pass too closely to cause another, if that pass is
// long ago. They would otherwise count as published now. It takes only those that markTail has marked, because a fresh
// record can have an old time.
func (p *pass) dateTail(ctx context.Context, now int64, marked client.Revision) error {
	h := history{&p.History}
	last := *h.last()
	end := last.At + 2*limits(p.Retention).pause().Milliseconds()
	if !h.grew() || now <= end || marked <= h.Revision {
		return nil
	}
	at, err := p.topic.Since(ctx, last.End(), marked, end)
	if err != nil {
		return err
	}
	h.Segments = append(h.Segments, store.Segment{Until: at.Revision, At: end, Floor: at.From})
	pieces, err := p.split(ctx, len(h.Segments)-1)
	if pieces > 0 {
		p.hasTail = true
		h.Revision = at.Revision
	}
	return err
}

// run makes the pass at a clock reading. It writes nothing if nothing has changed, and returns
// client.ErrConflict if another pass has written first.
func (p *pass) run(ctx context.Context, now int64) (Result, error) {
	h := history{&p.History}
	before := p.History
	before.Segments = slices.Clone(h.Segments)
	at := h.observe(now, p.Retention.Age)
	h.Segments = append(h.Segments, store.Segment{Until: p.Revision, At: at, Floor: p.Floor})
	h.Revision = p.Revision
	z := horizon{now: min(now, h.Clock), handled: before.Revision, aged: p.aged, limit: before.Revision, reading: now, expired: p.expired}
	if p.exact {
		z.now, z.limit = now, p.Revision
	}
	if err := p.cut(ctx, z); err != nil {
		return Result{}, err
	}
	out := Result{Until: h.Trimmed.Until}
	// Records are deleted only below the floor, where a late duplicate of their
	// publish cannot bring them back.
	floor := ""
	if p.Floor < sequence.Bound(h.last().Until) {
		floor = sequence.Bound(max(before.Revision, h.Trimmed.Until))
	}
	if floor <= p.Floor {
		floor = ""
	}
	recounted := h.Overhead != before.Overhead && len(h.Segments) > 0
	if floor != "" || p.hasTail || recounted || h.Trimmed != before.Trimmed || !slices.Equal(h.Segments, before.Segments) ||
		h.Jump != before.Jump && p.Retention.Age > 0 && len(h.Segments) > 0 {
		if ok, err := p.topic.save(ctx, &p.State, floor); err != nil || !ok {
			return out, cmp.Or(err, client.ErrConflict)
		}
	}
	if h.Swept >= h.Trimmed.Until && h.Deleted >= h.Trimmed.Floor {
		return out, nil
	}
	err := p.topic.countLosses(ctx, &p.State)
	if err != nil {
		return out, err
	}
	if out.Keys, err = p.topic.sweep(ctx, h.Deleted, h.Trimmed.Until); err != nil {
		return out, err
	}
	h.Deleted, h.Swept = h.Trimmed.Floor, h.Trimmed.Until
	_, err = p.topic.save(ctx, &p.State, "")
	return out, err
}

// cut counts what the retention needs counted, and cuts the history.
func (p *pass) cut(ctx context.Context, z horizon) (err error) {
	h, r := history{&p.History}, limits(p.Retention)
	h.countWith(r, p.Overhead)
	newest := len(h.Segments) - 1
	for i := newest; i >= 0; i-- {
		if i == newest || r.sized() && h.Segments[i].Messages == 0 {
			if _, err := p.split(ctx, i); err != nil {
				return err
			}
		}
	}
	if r.Interest && len(h.Segments) > 0 {
		if z.handled, err = p.topic.handled(ctx, h.Trimmed.End(), z.handled); err != nil {
			return err
		}
	}
	h.cut(r, z)
	for pieces := 2; pieces > 1 && r.exceeded(h.total()) && h.Segments[0].Until <= z.limit; {
		if pieces, err = p.split(ctx, 0); err != nil {
			return err
		}
		h.cut(r, z)
	}
	if p.exact && r.Age > 0 {
		err = p.expire(ctx, z.now-r.Age.Milliseconds())
	}
	h.compact(r.Age)
	return err
}

// split replaces segment i by counted pieces and returns their number: none if it
// has no records. Without a size limit it only looks for a record.
func (p *pass) split(ctx context.Context, i int) (int, error) {
	h, r := history{&p.History}, limits(p.Retention)
	whole := h.Segments[i]
	pieces := history{new(store.History)}
	err := p.topic.commits(ctx, h.Previous(i).End(), whole.Until, p.Overhead, func(c store.Segment) bool {
		if !r.sized() {
			pieces.Segments = []store.Segment{whole}
			return false
		}
		c.At = whole.At
		if last := pieces.last(); len(pieces.Segments) > 0 && !r.fills(*last) {
			c.Messages, c.Bytes = c.Messages+last.Messages, c.Bytes+last.Bytes
			*last = c
			return true
		}
		pieces.Segments = append(pieces.Segments, c)
		pieces.compact(0)
		return true
	})
	if err != nil {
		return 0, err
	}
	end := h.Previous(i)
	if len(pieces.Segments) > 0 {
		end = pieces.last()
		end.Until = whole.Until
	}
	end.Floor = max(end.Floor, whole.Floor)
	h.Segments = slices.Replace(h.Segments, i, i+1, pieces.Segments...)
	return len(pieces.Segments), nil
}

// expire cuts the leading records that were published before a time.
func (p *pass) expire(ctx context.Context, ms int64) error {
	h := history{&p.History}
	at, err := p.topic.Since(ctx, h.Trimmed.End(), max(p.aged, h.Trimmed.Until), ms)
	if err != nil {
		return err
	}
	for len(h.Segments) > 0 && h.Segments[0].Until <= at.Revision {
		s := h.Segments[0]
		h.Trimmed, h.Segments = store.Segment{Until: s.Until, At: min(s.At, ms), Floor: s.Floor}, h.Segments[1:]
	}
	if len(h.Segments) > 0 && at.Revision > h.Trimmed.Until {
		h.Trimmed = store.Segment{Until: at.Revision, At: ms, Floor: at.From}
		h.Segments[0].Messages, h.Segments[0].Bytes = 0, 0
	}
	return nil
}

// sized reports whether the retention limits messages or bytes.
func (r limits) sized() bool { return r.Messages > 0 || r.Bytes > 0 }

// fills reports whether s is large enough for a piece.
func (r limits) fills(s store.Segment) bool {
	return r.Messages > 0 && s.Messages >= r.Messages/pieceShare || r.Bytes > 0 && s.Bytes >= r.Bytes/pieceShare
}

// exceeded reports whether total is too far above a size limit.
func (r limits) exceeded(total store.Segment) bool {
	return r.Messages > 0 && total.Messages-r.Messages > r.Messages/excessShare ||
		r.Bytes > 0 && total.Bytes-r.Bytes > r.Bytes/excessShare
}

// pause returns the time between two passes.
func (r limits) pause() time.Duration {
	if r.Age > 0 {
		return min(max(r.Age/agePasses, trimPauseMin), trimPause)
	}
	return trimPause
}
