package agent

import (
	"context"
	"sync"
	"time"
)

// feed is the [eventSink] of a subscription on a stream. It is safe for concurrent use.
type feed struct {
	ctx  context.Context
	call *call

	mu          sync.Mutex // protects what follows
	id          string     // the position that the subscription has reached
	sentID      string
	isReportDue bool
}

// serveFeed sends the position id, and calls follow. An advance of the position is reported within a second.
func (a *Agent) serveFeed(ctx context.Context, c *call, id string, follow func(context.Context, eventSink) error) error {
	f := &feed{ctx: ctx, call: c, id: id}
	c.slots.open(ctx)
	defer c.slots.close()
	f.putPosition()
	err := follow(ctx, f)
	f.putPosition()
	return resumable(cause(ctx, err))
}

func (f *feed) advance(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.id = id
	if !f.isReportDue {
		f.isReportDue = true
		time.AfterFunc(lineInterval, f.report)
	}
}

// report sends the position once the window has room, so that positions do not pile up for a caller that is blocked.
func (f *feed) report() {
	_ = f.call.stream.out.inWindow(f.ctx, f.putPosition) // serveFeed sends the last one
}

// putPosition sends the position if that has advanced.
func (f *feed) putPosition() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.isReportDue = false
	if f.id != f.sentID {
		f.sentID = f.id
		f.call.stream.out.put(notice{N: f.call.n, Event: eventPosition, Position: f.id}, nil)
	}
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
