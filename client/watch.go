package client

import (
	"context"
	"errors"
	"iter"
)

// EventType specifies what happened to a key.
type EventType uint8

// The types of events.
const (
	EventPut    EventType = iota // the key was written
	EventDelete                  // the key was deleted, by a call or with its lease
)

// String returns "put" or "delete".
func (t EventType) String() string {
	if t == EventDelete {
		return "delete"
	}
	return "put"
}

// Event is one change of one key.
type Event struct {
	Type EventType
	// KV is the key after the change. For a deletion, only Key and ModRevision are set.
	KV KV
	// Prev is the key before the change; only with PrevKV, and nil when there was none or it is compacted.
	Prev *KV
}

// Created reports whether the event created the key.
func (e Event) Created() bool { return e.Type == EventPut && e.KV.CreateRevision == e.KV.ModRevision }

// WatchBatch is a group of events delivered together. The events of one revision are always in one batch.
type WatchBatch struct {
	// Revision is what the watch has reached: everything that happened up to it has been yielded. A new watch, or a
	// read, continues from Revision+1 without gap or repetition.
	Revision Revision
	// Events are in revision order, and empty in a batch that only reports Created or Progress. They may be shared with
	// other watches of the client, so do not modify them or their values.
	Events []Event
	// Successor is a hint for a lock waiter that watches one key "<name>/..." with WithoutPuts. If it is not zero, then
	// at the batch's revision or later, the oldest key under "<name>/" had this create revision and was named after its
	// lease. Zero means unknown; etcd never sets it.
	Successor Revision
	// Created marks the first batch: the watch is established on a server.
	Created bool
	// Progress marks a batch that only reports the revision. It requires WithProgress.
	Progress bool
}

// Watch yields every change to a key or a range, in order and exactly once. It resumes on another member after a
// failure. Unless the loop breaks, a watch ends by yielding one of these errors:
//   - ctx's error, with the reason if no member was reachable;
//   - a [*CompactedError] if the next events have been compacted: read again, and watch from that read's revision + 1;
//   - [ErrClusterChanged] if the cluster was re-created or restored: read again in the same way;
//   - [ErrPermissionDenied] or another error if the server rejects the watch;
//   - [ErrClosed].
//
// A slow loop falls behind and uses bounded memory. Without [FromRevision], the watch starts shortly after the loop
// does. To miss nothing, read first and watch from the next revision.
func (c *Client) Watch(ctx context.Context, key string, opts ...WatchOption) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		for batch, err := range c.WatchBatches(ctx, key, opts...) {
			if err != nil {
				yield(Event{}, err)
				return
			}
			for _, ev := range batch.Events {
				if !yield(ev, nil) {
					return
				}
			}
		}
	}
}

// WatchBatches is like Watch but yields batches. The first reports that the watch is established, and each has the
// revision that the watch has reached.
func (c *Client) WatchBatches(ctx context.Context, key string, opts ...WatchOption) iter.Seq2[WatchBatch, error] {
	req := watchRequest{keys: keyRange{key: key}}
	for _, o := range opts {
		o.applyWatch(&req)
	}
	return func(yield func(WatchBatch, error) bool) {
		fail := func(kind error) { yield(WatchBatch{}, &Error{Op: methodWatch.name, Kind: kind}) }
		if req.keys.single() && req.keys.key == "" {
			fail(ErrEmptyKey)
			return
		}
		h := c.core.watches[0]
		if req.withoutLeader {
			h = c.core.watches[1]
		}
		w := newWatcher(req, c.ns)
		if err := h.add(w); err != nil {
			yield(WatchBatch{}, notAdded(methodWatch.name, err, watchesMax, "watches"))
			return
		}
		defer h.remove(w)
		if err := w.consume(ctx, h, func(b WatchBatch) bool { return yield(b, nil) }); err != nil {
			var e *Error
			if errors.As(err, &e) && errors.Is(e.Kind, ErrPermissionDenied) {
				denied := *e // other watches may have ended with the same value
				denied.Key, err = c.Prefix()+key, &denied
			}
			yield(WatchBatch{}, err)
		}
	}
}

// AskProgress requests a progress notification on the client's watch stream, without waiting. Watches with
// [WithProgress] receive it as a batch. The server ignores the request while a watch on the stream is catching up, or
// starts at a future revision (the client handles that case after a second ignored request). Call it again if no
// notification arrives. The client also requests progress every 30 s.
func (c *Client) AskProgress() {
	for _, h := range c.core.watches {
		h.askProgress()
	}
}

// consume yields what is received until the watch ends, and returns why, or nil when yield does not want more.
func (w *watcher) consume(ctx context.Context, h *watchHub, yield func(WatchBatch) bool) error {
	defer context.AfterFunc(ctx, func() { notify(w.wake) })() // one channel to wait on costs half as much as two
	var reported *Error                                       // the last outage that the loop was told of
	for {
		batches, err := h.take(w)
		for _, b := range batches {
			if ctx.Err() != nil {
				break
			}
			if !yield(b) {
				return nil
			}
		}
		if ctx.Err() != nil {
			e := &Error{Op: methodWatch.name, causes: []error{ctxError(ctx)}}
			if why := h.core.monitor.why(); why != nil {
				e.join(why)
			}
			return e
		}
		if err != nil {
			if err == ErrClosed { //nolint:errorlint // it is that very value
				err = &Error{Op: methodWatch.name, Kind: ErrClosed}
			}
			return err
		}
		if len(batches) > 0 {
			continue
		}
		if outage := h.core.monitor.outage.Load(); outage != nil && outage != reported && w.req.trouble != nil {
			reported = outage
			(*w.req.trouble)(outage)
		}
		<-w.wake
	}
}
