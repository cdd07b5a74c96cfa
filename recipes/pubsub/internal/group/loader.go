package group

import (
	"context"

	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// load sets Messages. It returns false if a message cannot be read again.
func (call *Call) load() bool {
	call.Messages = make([]Message, len(call.deliveries))
	for i, d := range call.deliveries {
		m := call.invoker.message(call.invoker.life.reading, d)
		if m == nil {
			call.Messages = nil
			return false
		}
		past, lastError := call.invoker.tracker.history(d)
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

// message returns a delivery's message, and reads it again if the window has dropped it. It returns nil if that fails,
// or if the message has been trimmed; then it is skipped, and trimming has reported the loss.
func (iv *invoker) message(ctx context.Context, d *delivery) *store.Message {
	m := iv.tracker.message(d)
	if m != nil {
		return m
	}
	m, err := iv.topic.Reread(ctx, iv.partition, d.record, d.offset)
	switch {
	case err != nil && ctx.Err() == nil:
		iv.life.fail(err)
	case err == nil && m == nil:
		iv.tracker.done(d)
	}
	return m
}
