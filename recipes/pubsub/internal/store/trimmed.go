package store

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/forever"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// The warnings of every kind of reader about the messages that it has lost to trimming.
const (
	// TrimmedWarning is for messages that were counted, which needs a stored cursor.
	TrimmedWarning = "messages were trimmed before they were handled; raise the retention or consume faster"
	// MaybeTrimmedWarning is for a reader whose position is before the start of the topic.
	MaybeTrimmedWarning = "messages may have been trimmed before they were handled; raise the retention or consume faster"
)

// precedes reports whether a start asks for a part of the topic that is trimmed. A zero offset or time asks for what is left.
func (s Start) precedes(trimmed Segment) bool {
	if s.Kind == Since {
		return !s.Time.IsZero() && trimmed.Until > 0 && forever.CapTime(s.Time).UnixMilli() < trimmed.At
	}
	return s.Offset.Revision > 0 && max(s.Offset.Revision, s.idleUntil) < trimmed.Until
}

// warnIfTrimmed logs that a reader begins or resumes in the trimmed part of the topic.
func (t *Topic) warnIfTrimmed(from Start, trimmed Segment) {
	if from.precedes(trimmed) {
		Recipe.For(t.Client, t.Name).Log.Warn(MaybeTrimmedWarning, "from", from.String(), "trimmed_until", trimmed.Until)
	}
}

// TrimmedBeyond logs and returns the revision up to which the topic is trimmed, if that is after a reader's. Otherwise it
// returns zero. It is for sequence.Log.BeforeScan.
func (t *Topic) TrimmedBeyond(ctx context.Context, after client.Revision) (client.Revision, error) {
	state, err := t.State(ctx)
	if errors.Is(err, ErrNoTopic) { // the reader finds that out by itself
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return t.TrimmedBeyondIn(&state, after), nil
}

// TrimmedBeyondIn is TrimmedBeyond in a state that the caller has read.
func (t *Topic) TrimmedBeyondIn(state *State, after client.Revision) client.Revision {
	trimmed := state.History.Trimmed
	if trimmed.Until <= after {
		return 0
	}
	t.warnIfTrimmed(Start{Kind: After, Offset: EndOf(after)}, trimmed)
	return trimmed.Until
}

// checked returns the log of a partition for a reader of messages, and where that reader keeps Batch.Skipped. Only groups
// read single partitions, and their losses are counted by the process that trims.
func (t *Topic) checked(p int) (_ sequence.Log, skipped *client.Revision) {
	l := t.log(p)
	skipped = new(client.Revision)
	if p == AllPartitions {
		l.BeforeScan = func(ctx context.Context, after client.Revision) error {
			until, err := t.TrimmedBeyond(ctx, after)
			*skipped = max(*skipped, until)
			return err
		}
	}
	return l, skipped
}
