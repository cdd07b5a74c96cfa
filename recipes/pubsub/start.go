package pubsub

import (
	"context"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// Start specifies where a subscription begins: [Latest], [Earliest], [After], [Since] or [Durable].
type Start struct {
	kind   startKind
	offset Offset
	time   time.Time
	name   string
	first  *Start
	past   bool // the time has passed, whatever the clocks say: no later message is left out
}

type startKind uint8

const (
	startLatest startKind = iota
	startEarliest
	startAfter
	startSince
	startDurable
)

// Latest begins with what is published after Subscribe, Merge or Match was called,
// even if the loop starts later.
func Latest() Start { return Start{kind: startLatest} }

// Earliest begins with the oldest message that is kept.
func Earliest() Start { return Start{kind: startEarliest} }

// After starts after an offset, or at the oldest retained message if that is newer.
func After(o Offset) Start { return Start{kind: startAfter, offset: o} }

// Since starts at the first message published at or after t, by the publishers' clocks.
func Since(t time.Time) Start { return Start{kind: startSince, time: t} }

// Durable resumes where the last subscription with this name ended, in any process: after the last message whose loop
// body finished. A new name starts at first, or at Latest by default.
//
// Only the newest subscription can use a name. The previous one gets [ErrTaken].
func Durable(name string, first ...Start) Start {
	s := Start{kind: startDurable, name: name}
	if len(first) > 0 {
		s.first = &first[0]
	}
	return s
}

// firstUse returns where a durable name begins that does not exist yet.
func (s Start) firstUse() Start {
	if s.first == nil {
		return Latest()
	}
	return *s.first
}

// pin fixes what Latest means, by reading a key. If the cluster cannot be reached,
// the time has to do.
func (s Start) pin(ctx context.Context, c *client.Client, key string) Start {
	switch s.kind {
	case startDurable:
		return Durable(s.name, s.firstUse().pin(ctx, c, key))
	case startLatest:
		s.time = time.Now()
		ctx, cancel := context.WithTimeout(ctx, closeTimeout)
		defer cancel()
		res, err := c.Get(ctx, key, client.CountOnly())
		if err != nil {
			return Start{kind: startSince, time: s.time, past: true}
		}
		s.offset = Offset{Revision: res.Revision, Index: math.MaxUint64}
	}
	return s
}

// pinOnce pins a start now for the first loop over an iterator, and again for each
// later one.
func pinOnce(ctx context.Context, c *client.Client, key string, s Start) func() Start {
	first := s.pin(ctx, c, key)
	var used atomic.Bool
	return func() Start {
		if used.Swap(true) {
			return s.pin(ctx, c, key)
		}
		return first
	}
}

// String describes the start position.
func (s Start) String() string {
	switch s.kind {
	case startEarliest:
		return "earliest"
	case startAfter:
		return "after " + s.offset.String()
	case startSince:
		return "since " + s.time.Format(time.RFC3339)
	case startDurable:
		return "durable " + s.name
	}
	return "latest"
}

// place is where to read on: behind a position, those messages left out that are
// not after an offset or older than a time.
type place struct {
	at    sequence.Position
	after Offset
	since int64 // milliseconds; until the first message that is as young
	live  bool  // nothing was committed between the position and now
}

// resolve finds the place that a start means.
func (t *topic) resolve(ctx context.Context, s Start) (place, error) {
	p, err := t.readPast(ctx)
	if err != nil {
		return place{}, err
	}
	h := &p.history
	now := place{at: sequence.Position{Revision: p.now, From: p.floor}, live: true}
	now.after = Offset{Revision: p.now, Index: math.MaxUint64}
	switch s.kind {
	case startEarliest:
		return place{at: sequence.Position{From: h.Trimmed.Floor}}, nil
	case startLatest, startAfter:
		latest := s.kind == startLatest
		if latest && s.offset == (Offset{}) || s.offset.Compare(now.after) >= 0 {
			return now, nil
		}
		rev := s.offset.Revision
		if !latest {
			rev = max(rev-1, 0) // the offset's own commit may go on after it
		}
		seg := h.before(func(seg segment) bool { return seg.Until <= rev })
		return place{at: sequence.Position{Revision: rev, From: seg.Floor}, after: s.offset, live: latest}, nil
	case startSince:
		ms := s.time.UnixMilli()
		// Search from somewhat earlier, as clocks differ.
		seg := h.before(func(seg segment) bool { return seg.At <= ms-skewMin.Milliseconds() })
		at, err := t.since(ctx, seg.end(), p.now, ms)
		if s.past {
			ms = 0
		}
		return place{at: at, since: ms}, err
	}
	return place{}, fmt.Errorf("invalid start position: %s", s)
}
