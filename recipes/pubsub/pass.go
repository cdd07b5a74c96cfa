package pubsub

import (
	"context"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

const (
	// A segment that is counted is split into pieces of 1/pieceShare of the size
	// limit. The oldest one is split again while the topic exceeds the limit by more
	// than 1/excessShare.
	pieceShare  = 32
	excessShare = 16
)

// past is a topic's state as a pass has read it.
type past struct {
	history   history
	changed   client.Revision // of the history's key; zero when there is none
	floor     string
	floorAt   client.Revision
	retention Retention
	now       client.Revision
}

// passStore is the part of the store that a pass uses.
type passStore interface {
	// save writes the history and raises the floor to a bound, unless that is empty.
	// It returns false if another pass has written since p was read.
	save(ctx context.Context, p *past, floor string) (bool, error)
	// commits yields the commits in (from, until] as segments without times.
	commits(ctx context.Context, from sequence.Position, until client.Revision, yield func(segment) bool) error
	// since returns the position before the first record in (from, until] that was
	// published at a time or later, or else the position after until.
	since(ctx context.Context, from sequence.Position, until client.Revision, ms int64) (sequence.Position, error)
	// handled returns the revision up to which all groups and durable names have
	// handled the topic, or until if that is lower.
	handled(ctx context.Context, until client.Revision) (client.Revision, error)
	// sweep deletes the records from an id on that were created up to a revision.
	sweep(ctx context.Context, from string, until client.Revision) (int64, error)
}

// pass is one round of trimming: it adds a segment for the records since the last
// pass, cuts the segments that exceed the retention, and deletes their keys. Passes
// of different processes may overlap; the first to save wins.
type pass struct {
	past
	store passStore
	// exact trusts this host's clock and the times of the records, and may cut the
	// newest segment for its age or size. Otherwise that is left to the next pass, so
	// that the floor stays below the ids of publishes that are in flight.
	exact bool
}

// run makes the pass at a clock reading. It writes nothing if nothing has changed.
func (p *pass) run(ctx context.Context, now int64) (Trimmed, error) {
	h := &p.history
	before := *h
	before.Segments = slices.Clone(h.Segments)
	at := h.observe(now, p.retention.Age)
	h.Segments = append(h.Segments, segment{Until: p.now, At: at, Floor: p.floor})
	h.Revision = p.now
	z := horizon{now: min(now, h.Clock), handled: before.Revision, limit: before.Revision}
	if p.exact {
		z.now, z.limit = now, p.now
	}
	if err := p.cut(ctx, z); err != nil {
		return Trimmed{}, err
	}
	out := Trimmed{Before: Offset{Revision: h.Trimmed.Until + 1}}
	// Records are deleted only below the floor, where a late repetition of their
	// publish cannot bring them back.
	floor := ""
	if p.floor < sequence.Bound(h.last().Until) {
		floor = sequence.Bound(max(before.Revision, h.Trimmed.Until))
	}
	if floor <= p.floor {
		floor = ""
	}
	if floor != "" || h.Trimmed != before.Trimmed || !slices.Equal(h.Segments, before.Segments) ||
		h.Jump != before.Jump && p.retention.Age > 0 && len(h.Segments) > 0 {
		if ok, err := p.store.save(ctx, &p.past, floor); err != nil || !ok {
			return out, err
		}
	}
	if h.Swept >= h.Trimmed.Until && h.Deleted >= h.Trimmed.Floor {
		return out, nil
	}
	var err error
	if out.Keys, err = p.store.sweep(ctx, h.Deleted, h.Trimmed.Until); err != nil {
		return out, err
	}
	h.Deleted, h.Swept = h.Trimmed.Floor, h.Trimmed.Until
	_, err = p.store.save(ctx, &p.past, "")
	return out, err
}

// cut counts what the retention needs counted, and cuts the history.
func (p *pass) cut(ctx context.Context, z horizon) (err error) {
	h, r := &p.history, p.retention
	newest := len(h.Segments) - 1
	for i := newest; i >= 0; i-- {
		if i == newest || r.sized() && h.Segments[i].Messages == 0 {
			if _, err := p.split(ctx, i); err != nil {
				return err
			}
		}
	}
	if r.Interest && len(h.Segments) > 0 {
		if z.handled, err = p.store.handled(ctx, z.handled); err != nil {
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
	h, r := &p.history, p.retention
	whole := h.Segments[i]
	var pieces history
	err := p.store.commits(ctx, h.previous(i).end(), whole.Until, func(c segment) bool {
		if !r.sized() {
			pieces.Segments = []segment{whole}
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
	end := h.previous(i)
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
	h := &p.history
	at, err := p.store.since(ctx, h.Trimmed.end(), p.now, ms)
	if err != nil {
		return err
	}
	for len(h.Segments) > 0 && h.Segments[0].Until <= at.Revision {
		s := h.Segments[0]
		h.Trimmed, h.Segments = segment{Until: s.Until, At: min(s.At, ms), Floor: s.Floor}, h.Segments[1:]
	}
	if len(h.Segments) > 0 && at.Revision > h.Trimmed.Until {
		h.Trimmed = segment{Until: at.Revision, At: ms, Floor: at.From}
		h.Segments[0].Messages, h.Segments[0].Bytes = 0, 0
	}
	return nil
}

// sized reports whether the retention limits messages or bytes.
func (r Retention) sized() bool { return r.Messages > 0 || r.Bytes > 0 }

// fills reports whether s is large enough for a piece.
func (r Retention) fills(s segment) bool {
	return r.Messages > 0 && s.Messages >= r.Messages/pieceShare || r.Bytes > 0 && s.Bytes >= r.Bytes/pieceShare
}

// exceeded reports whether total is too far above a size limit.
func (r Retention) exceeded(total segment) bool {
	return r.Messages > 0 && total.Messages-r.Messages > r.Messages/excessShare ||
		r.Bytes > 0 && total.Bytes-r.Bytes > r.Bytes/excessShare
}

// pause returns the time between two passes.
func (r Retention) pause() time.Duration {
	if r.Age > 0 {
		return min(max(r.Age/agePasses, trimPauseMin), trimPause)
	}
	return trimPause
}
