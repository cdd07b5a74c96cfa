package group

import (
	"context"

	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// loader provides the contents of messages, for calls and dead letters. The tracker usually has them in memory, but drops
// those that wait behind a failing message when it needs room. A loader is immutable and safe for concurrent use.
type loader struct {
	topic     *store.Topic
	partition int
	tracker   *tracker
	fail      func(cause error) // fails the consumer
}

// load sets call.Messages, with the history of their attempts. It returns false if a message cannot be read again.
func (l *loader) load(ctx context.Context, call *Call) bool {
	call.Messages = make([]Message, len(call.deliveries))
	for i, d := range call.deliveries {
		m := l.message(ctx, d)
		if m == nil {
			call.Messages = nil
			return false
		}
		past, lastError := l.tracker.history(d)
		call.Messages[i] = Message{
			Message:   m,
			Attempt:   past.failures + past.crashes.Count + 1,
			Crashes:   past.crashes.Count,
			LastError: lastError,
			call:      call,
			index:     i,
		}
	}
	return true
}

// message returns a delivery's message, from memory or else from the store. It returns nil in two cases:
//
//   - The read fails. Unless ctx has ended, the consumer fails too.
//   - The topic's retention has trimmed the message, and has reported that loss. The message is marked as handled.
func (l *loader) message(ctx context.Context, d *delivery) *store.Message {
	m := l.tracker.message(d)
	if m != nil {
		return m
	}
	m, err := l.topic.Reread(ctx, l.partition, d.record, d.offset)
	switch {
	case err != nil && ctx.Err() == nil:
		l.fail(err)
	case err == nil && m == nil: // trimmed
		l.tracker.done(d)
	}
	return m
}

// dropIfTrimmed marks a message as handled if the topic's retention has deleted it, and so has reported that loss. If the
// request fails before ctx ends, the consumer fails too.
func (l *loader) dropIfTrimmed(ctx context.Context, d *delivery) {
	stored, err := l.topic.Retains(ctx, l.partition, d.record)
	switch {
	case err != nil && ctx.Err() == nil:
		l.fail(err)
	case err == nil && !stored:
		l.tracker.done(d)
	}
}
