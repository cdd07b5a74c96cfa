package agent

import (
	"context"
	"sync"
)

// feed is the [eventSink] of a subscription on a stream. It is safe for concurrent use.
type feed struct {
	ctx  context.Context
	call *call

	mu     sync.Mutex // protects what follows
	id     string     // the position that the subscription has reached
	sentID string
}

// serveFeed sends the position id, and calls follow. Meanwhile it reports each second whether the position has advanced.
func (a *Agent) serveFeed(ctx context.Context, c *call, id string, follow func(context.Context, eventSink) error) error {
	f := &feed{ctx: ctx, call: c, id: id}
	c.slots.open(ctx)
	defer c.slots.close()
	_ = f.comment()
	err := a.withHeartbeats(ctx, f.comment, func(ctx context.Context) error { return follow(ctx, f) })
	_ = f.comment()
	return resumable(cause(ctx, err))
}

func (f *feed) advance(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.id = id
}

// comment sends the position if that has advanced. It never fails.
func (f *feed) comment() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.id != f.sentID {
		f.sentID = f.id
		f.call.stream.out.put(notice{N: f.call.n, Event: eventPosition, Position: f.id}, nil)
	}
	return nil
}

// send waits for a slot if the event is a message.
func (f *feed) send(event, id string, data []byte) error {
	fields := bulk(data)
	if event == eventMessage {
		if f.call.slots.take(f.ctx) == nil {
			return context.Cause(f.ctx)
		}
		defer f.call.slots.taken.Done()
		fields = bulkField("item", data)
	}
	return f.call.stream.out.withRoom(f.ctx, fields, func(rest bulk) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.id = id
		f.sentID = id
		f.call.stream.out.put(notice{N: f.call.n, Event: event, Position: id}, rest)
	})
}
