package store

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

var errHistoryGone = errors.New("the trimmed messages are not in the store's history")

// hasGap reports whether a reader that begins at a start may miss messages that follow the start.
func (t *Topic) hasGap(s Start, state *State) bool {
	trimmed := state.History.Trimmed
	if s.Offset.Revision == 0 {
		return s.precedes(trimmed)
	}
	if s.Offset.Revision < t.Created || s.Offset.Revision > state.Revision {
		return true // the offset is from before the topic or its cluster was created again
	}
	return s.mayMissUntil(trimmed.Until)
}

// mayMissUntil reports whether messages up to a revision can follow the offset of a start. The offset's own commit counts.
func (s Start) mayMissUntil(until client.Revision) bool {
	return s.idleUntil < until && s.Offset.Compare(EndOf(until)) < 0
}

// CheckIdle returns a start at an offset with the revision up to which no message follows that offset. A topic is trimmed up to the
// revision of a pass, so without this check a reader that has every message of a quiet topic would see a gap.
//
// Call it before retention.Expire, which deletes the records that it may need. It only looks if the offset is trimmed or
// about to be. If it cannot tell, it returns the start unchanged.
func (t *Topic) CheckIdle(ctx context.Context, s Start) Start {
	if s.Offset.Revision == 0 {
		return s
	}
	ctx, cancel := context.WithTimeout(ctx, t.Client.RequestTimeout())
	defer cancel()
	state, err := t.State(ctx)
	if err != nil {
		return s
	}
	return t.CheckIdleIn(ctx, &state, s)
}

// CheckIdleIn is CheckIdle in a state that the caller has read.
func (t *Topic) CheckIdleIn(ctx context.Context, state *State, s Start) Start {
	ctx, cancel := context.WithTimeout(ctx, t.Client.RequestTimeout())
	defer cancel()
	trimmed := state.History.Trimmed.Until
	switch {
	case s.Offset.Revision == 0:
	case s.mayMissUntil(trimmed):
		s.idleUntil = t.idleUntil(ctx, s.Offset, trimmed, (*sequence.Reader).Read)
	case state.hasExpired(time.Now()):
		s.idleUntil = t.idleUntil(ctx, s.Offset, state.Revision, (*sequence.Reader).Scan)
	}
	return s
}

// hasExpired reports whether the oldest segment is beyond the topic's maximum age.
func (s *State) hasExpired(now time.Time) bool {
	segments := s.History.Segments
	return s.Retention.Age > 0 && len(segments) > 0 && now.Sub(time.UnixMilli(segments[0].At)) > s.Retention.Age
}

// readMethod is the Read or the Scan of a sequence.Reader. Only Read can find deleted records.
type readMethod func(*sequence.Reader, context.Context, sequence.Position) iter.Seq2[sequence.Batch, error]

// idleUntil returns a revision up to which no message follows an offset, or zero if it cannot tell. It reads until the first
// such message, or until a limit.
func (t *Topic) idleUntil(ctx context.Context, after Offset, limit client.Revision, read readMethod) client.Revision {
	place, err := t.Resume(ctx, after)
	if err != nil {
		return 0
	}
	log := t.Log
	log.BeforeScan = func(ctx context.Context, from client.Revision) error {
		state, err := t.State(ctx)
		if err == nil && state.History.Trimmed.Until > from {
			return errHistoryGone
		}
		return err
	}
	for b, err := range t.own(read(sequence.NewReader(t.Client, log), ctx, place.Position)) {
		if err != nil {
			return 0
		}
		for _, m := range DecodeBatch(b.Entries) {
			if m.Offset.Compare(after) > 0 && m.For("") {
				return m.Offset.Revision - 1
			}
		}
		if b.Position.Revision >= limit {
			return b.Position.Revision
		}
	}
	return 0
}

// ResumeDurable finds the place at which a durable subscription resumes with its stored cursor.
func (t *Topic) ResumeDurable(ctx context.Context, name string, cur Cursor) (Place, error) {
	place := Place{Position: cur.Position(), After: cur.After}
	err := t.Persist(ctx, func() error {
		state, err := t.State(ctx)
		if err != nil {
			return err
		}
		skipSwept(&place.Position, &state.History)
		place.Trimmed = state.History.Swept
		lost, err := t.durableHasGap(ctx, name, cur, &state)
		place.Gap = cur.Gap || lost
		return err
	})
	return place, err
}

// durableHasGap reports whether messages after a durable cursor may have been trimmed. The cursor of an idle subscription is
// not written, so its revision says little. But a pass counts the name's losses before it deletes, so those that are read after
// a state include all that the state shows as swept.
func (t *Topic) durableHasGap(ctx context.Context, name string, cur Cursor, state *State) (bool, error) {
	progress, err := t.Progress(ctx, Consumer{Name: name, Durable: true})
	switch {
	case errors.Is(err, ErrNoGroup):
		return false, ErrTaken
	case errors.Is(err, client.ErrPermissionDenied): // a role need not cover the losses
		uncounted := Progress{Cursors: []Cursor{cur}}
		return uncounted.MayHaveLost(state.History.Trimmed.Until), nil
	case err != nil:
		return false, err
	}
	counted := progress.Loss.Messages > 0 && cur.After.Compare(EndOf(progress.Loss.Until)) < 0
	return counted || progress.MayHaveLost(state.Uncounted), nil
}
