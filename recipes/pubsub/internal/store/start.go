package store

import (
	"context"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/forever"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// ClockSkew is how far the clocks of hosts may differ without being taken for wrong.
const ClockSkew = time.Minute

// StartKind is the kind of a Start. Package pubsub documents the kinds.
type StartKind uint8

// The kinds of Start.
const (
	Latest StartKind = iota
	Earliest
	After
	Since
	Durable
)

// Start specifies where reading begins.
type Start struct {
	Kind   StartKind
	Offset Offset    // of After, and of Latest once it is pinned
	Time   time.Time // of Since, and of Latest once it is pinned
	Name   string    // of Durable
	First  *Start    // of Durable: where a new name begins
	past   bool      // Time has passed, whatever the publishers' clocks say: no later message is skipped

	idleUntil client.Revision // no message up to it follows Offset; see Topic.CheckIdle
}

func (s Start) String() string {
	switch s.Kind {
	case Earliest:
		return "earliest"
	case After:
		return "after " + s.Offset.String()
	case Since:
		return "since " + s.Time.Format(time.RFC3339)
	case Durable:
		return "durable " + s.Name
	}
	return "latest"
}

// TakesWhatIsLeft reports whether a start asks only for the retained messages, so that no trimming before it is a gap.
func (s Start) TakesWhatIsLeft() bool {
	return s.Kind == Earliest || s.Offset.Revision == 0 && s.Time.IsZero()
}

// Pin fixes the meaning of Latest by reading a key, or by the time if the cluster cannot be reached.
func (s Start) Pin(ctx context.Context, c *client.Client, key string) Start {
	switch s.Kind {
	case Durable:
		first := s.First.Pin(ctx, c, key)
		s.First = &first
	case Latest:
		s.Time = time.Now()
		ctx, cancel := context.WithTimeout(ctx, c.RequestTimeout())
		defer cancel()
		res, err := c.Get(ctx, key, client.CountOnly())
		if err != nil {
			return Start{Kind: Since, Time: s.Time, past: true}
		}
		s.Offset = EndOf(res.Revision)
	}
	return s
}

// Place is a resolved Start. Reading begins after Position, and skips the messages up to After and those before Since.
type Place struct {
	Position sequence.Position
	After    Offset
	Since    int64 // Unix milliseconds; applies until the first message that is as young
	Live     bool  // the place is at or near the end of the topic

	Trimmed client.Revision // up to which the topic had no messages left
	Gap     bool            // the reader may have missed messages before the place
}

// Cursor returns a cursor that begins at the place.
func (p Place) Cursor() Cursor {
	return Cursor{Revision: p.Position.Revision, From: p.Position.From, After: p.After}
}

// Placement returns the placement of a group that begins at the place.
func (p Place) Placement() Placement {
	after := EndOf(max(p.Position.Revision, p.Trimmed))
	if p.After.Compare(after) > 0 {
		after = p.After
	}
	return Placement{After: &after}
}

// Resolve finds the place that a start means, and logs a start that is trimmed.
func (t *Topic) Resolve(ctx context.Context, s Start) (Place, error) {
	state, err := t.State(ctx)
	if err != nil {
		return Place{}, err
	}
	return t.ResolveIn(ctx, &state, s)
}

// ResolveIn is Resolve in a state that the caller has read. Only Since takes requests.
func (t *Topic) ResolveIn(ctx context.Context, state *State, s Start) (Place, error) {
	t.warnIfTrimmed(s, state.History.Trimmed)
	place, err := t.locate(ctx, state, s)
	place.Trimmed = state.History.Trimmed.Until
	place.Gap = t.hasGap(s, state)
	return place, err
}

// Resume finds the place after an offset. Unlike Resolve it does not skip what is trimmed: a read from there finds that in
// the store's history, or sets Batch.Skipped.
func (t *Topic) Resume(ctx context.Context, after Offset) (Place, error) {
	state, err := t.State(ctx)
	if err != nil {
		return Place{}, err
	}
	return t.ResumeIn(ctx, &state, after)
}

// ResumeIn is Resume in a state that the caller has read.
func (t *Topic) ResumeIn(ctx context.Context, state *State, after Offset) (Place, error) {
	place, err := t.locate(ctx, state, Start{Kind: After, Offset: after})
	place.Position.Revision = min(place.Position.Revision, max(after.Complete(), t.Created))
	return place, err
}

// Complete returns the last revision that has no message after o. The offset's own commit may continue after it.
func (o Offset) Complete() client.Revision {
	if o == EndOf(o.Revision) {
		return o.Revision
	}
	return max(o.Revision-1, 0)
}

// locate finds the place that a start means in a state.
func (t *Topic) locate(ctx context.Context, state *State, s Start) (Place, error) {
	h := &state.History
	switch s.Kind {
	case Earliest:
		return Place{Position: sequence.Position{From: h.Trimmed.Floor}, After: Offset{Revision: h.Trimmed.Until}}, nil
	case Latest, After:
		latest, end := s.Kind == Latest, EndOf(state.Revision)
		if latest && s.Offset == (Offset{}) || s.Offset.Compare(end) >= 0 {
			return Place{Position: sequence.Position{Revision: state.Revision, From: state.Floor}, After: end, Live: true}, nil
		}
		rev := s.Offset.Revision
		if !latest {
			rev-- // the offset's own commit may continue after it
		}
		rev = max(rev, t.Created, h.Swept)
		seg := h.before(func(seg Segment) bool { return seg.Until <= rev })
		return Place{Position: sequence.Position{Revision: rev, From: seg.Floor}, After: s.Offset, Live: latest}, nil
	case Since:
		ms := forever.CapTime(s.Time).UnixMilli()
		seg := h.before(func(seg Segment) bool { return seg.At <= ms-ClockSkew.Milliseconds() })
		at, err := t.Since(ctx, seg.End(), state.Revision, ms)
		if s.past {
			ms = 0
		}
		return Place{Position: at, Since: ms}, err
	}
	return Place{}, fmt.Errorf("invalid start position: %s", s)
}

// Since returns the position before the first record in (from, until] that was published at a time or later, or else the
// position after until.
func (t *Topic) Since(ctx context.Context, from sequence.Position, until client.Revision, ms int64) (sequence.Position, error) {
	for b, err := range t.own(sequence.NewReader(t.Client, t.Log).Scan(ctx, from)) {
		if err != nil {
			return from, err
		}
		from.From = b.Position.From
		for _, e := range b.Entries {
			if e.Revision > until || recordTime(e.Value) >= ms {
				return sequence.Position{Revision: min(e.Revision-1, until), From: from.From}, nil
			}
		}
	}
	return sequence.Position{Revision: until, From: from.From}, nil
}

// Bookmark is where a consumer without a cursor resumes in another incarnation. Revisions are void there, so it uses the
// times of the messages.
type Bookmark struct {
	start  Start  // to resume at, if no message was passed
	time   int64  // of the last message that was passed
	offset Offset // zero if there is none
	resume bool   // messages up to that one may come again
}

// NewBookmark returns the bookmark of a consumer that begins now.
func NewBookmark(from Start) Bookmark {
	switch from.Kind {
	case Durable:
		return NewBookmark(*from.First)
	case Earliest, Since:
		return Bookmark{start: from}
	}
	if from.Time.IsZero() {
		from.Time = time.Now()
	}
	return Bookmark{start: Start{Kind: Since, Time: from.Time, past: true}}
}

// Pass records a message. It returns false for one that was passed before Rewind.
func (b *Bookmark) Pass(ms int64, o Offset) bool {
	if b.resume && ms <= b.time && o.Compare(b.offset) <= 0 {
		return false
	}
	b.time, b.offset, b.resume = ms, o, false
	return true
}

// Rewind returns where to start in the new incarnation.
func (b *Bookmark) Rewind() Start {
	if b.offset == (Offset{}) {
		return b.start
	}
	b.resume = true
	return Start{Kind: Since, Time: time.UnixMilli(b.time), past: true}
}
