package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"

	"google.golang.org/grpc/codes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-go/latchkey/client/internal/conn"
	"github.com/latchkey-go/latchkey/client/internal/watchmux"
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
//   - ctx's error, which at a deadline also matches [ErrUnavailable] if the cluster was unavailable;
//   - a [*CompactedError] if the next events have been compacted: read again, and watch from that read's revision + 1;
//   - [ErrClusterChanged] if the cluster was re-created or restored: read again in the same way;
//   - [ErrPermissionDenied] or another error if the server rejects the watch;
//   - [ErrClosed].
//
// A slow loop falls behind and uses bounded memory. It is a wait.
//
// Without [FromRevision], the call returns when a member has started the watch, and the first loop gets every later change:
// watch, read, then loop misses nothing. In an outage, and after Config.RequestTimeout, the call returns without that, and
// the loop starts after the last revision that the client had seen. A watch that has no loop holds nothing after a second.
//
// A later loop continues after the last event that was yielded. After a [*CompactedError] or [ErrClusterChanged], it continues
// after the last revision that the client had seen by then. With FromRevision, every loop starts at that revision.
func (c *Client) Watch(ctx context.Context, key string, opts ...WatchOption) iter.Seq2[Event, error] {
	w := c.newWatcher(ctx, key, newWatchRequest(key, opts))
	return func(yield func(Event, error) bool) {
		all := func(events []Event) []Event { return events }
		err := w.events(ctx, all, func(ev Event) bool { return yield(ev, nil) })
		if err != nil {
			yield(Event{}, err)
		}
	}
}

// WatchBatches is like Watch but yields batches. The first of each loop reports that the watch is established, and each has
// the revision that the watch has reached. It is a wait.
func (c *Client) WatchBatches(ctx context.Context, key string, opts ...WatchOption) iter.Seq2[WatchBatch, error] {
	w := c.newWatcher(ctx, key, newWatchRequest(key, opts))
	return func(yield func(WatchBatch, error) bool) {
		err := w.batches(ctx, func(b WatchBatch) bool { return yield(b, nil) })
		if err != nil {
			yield(WatchBatch{}, err)
		}
	}
}

func newWatchRequest(key string, opts []WatchOption) watchRequest {
	req := watchRequest{keys: keyRange{key: key}}
	for _, o := range opts {
		o.applyWatch(&req)
	}
	return req
}

// AskProgress requests a progress notification on the client's watch stream, without waiting. Watches with
// [WithProgress] receive it as a batch. The server ignores the request while a watch on the stream is catching up, or
// starts at a future revision (the client handles that case after a second ignored request). Call it again if no
// notification arrives. The client also requests progress every 30 s.
//
// While the store is idle, the first notification of a watch from a past revision can take one more round trip for each
// earlier request that the server has ignored.
//
// Some servers cannot report progress on request; see [Client.ProgressErr].
func (c *Client) AskProgress() {
	for _, mux := range c.core.watches {
		mux.AskProgress()
	}
}

// ProgressErr returns an error that matches [ErrNotSupported] and names the reason if the client has found that
// [Client.AskProgress] has no effect on its watch stream: behind etcd grpc-proxy, and on etcd before 3.4.31 and 3.5.13,
// which it finds out at the first request. Watches still yield every event, and the server's own periodic
// notifications. It is a cheap, local call.
func (c *Client) ProgressErr() error {
	for _, mux := range c.core.watches {
		if reason := mux.NoProgress(); reason != "" {
			return &Error{Op: "request progress", Kind: ErrNotSupported, Message: reason}
		}
	}
	return nil
}

// watch yields batches until the watch ends, and returns why, or nil when yield has returned false.
func (c *Client) watch(ctx context.Context, req watchRequest, yield func(WatchBatch) bool) error {
	mux, w, err := c.addWatch(req, req.trouble != nil)
	if err != nil {
		return err
	}
	defer mux.Remove(w)
	return c.core.consume(ctx, mux, w, req.trouble, yield)
}

// addWatch adds a watch to the multiplexer that it returns. The caller must remove it.
func (c *Client) addWatch(req watchRequest, outages bool) (watchMux, *watchmux.Watch[Event], error) {
	if req.keys.single() && req.keys.key == "" {
		return nil, nil, &Error{Op: methodWatch.name, Kind: ErrEmptyKey}
	}
	keys := req.keys.in(c.ns)
	if !keys.single() && !keys.holds(keys.key) { // etcd's proxy would refuse it without a reason, again and again
		return nil, nil, &Error{Op: methodWatch.name, Kind: ErrInvalid, Message: fmt.Sprintf("watcher range is empty: %q is not before %q", keys.key, keys.end)}
	}
	mux := c.core.watches[0]
	if req.withoutLeader {
		mux = c.core.watches[1]
	}
	w, err := mux.Add(watchmux.Request{
		Key: keys.key, End: keys.end, Namespace: c.ns, From: int64(req.from),
		PrevKV: req.prev, Progress: req.progress, NoPut: req.noPut, NoDelete: req.noDelete,
	}, outages)
	return mux, w, muxError(err)
}

// muxError returns the multiplexer's own errors as the client's.
func muxError(err error) error {
	switch {
	case errors.Is(err, watchmux.ErrLimit):
		return notAdded(methodWatch.name, ErrLimit, watchmux.WatchesMax, "watches")
	case errors.Is(err, watchmux.ErrClosed):
		return &Error{Op: methodWatch.name, Kind: ErrClosed}
	}
	return err
}

// consume is the loop of watch. It calls trouble, if that is set, once for each outage that it waits out.
func (co *core) consume(ctx context.Context, mux watchMux, w *watchmux.Watch[Event], trouble func(error), yield func(WatchBatch) bool) error {
	defer context.AfterFunc(ctx, w.Wake)() // waiting on one channel costs half as much as on two
	var reported error
	for {
		batches, err := mux.Take(w)
		for _, b := range batches {
			if ctx.Err() != nil {
				break
			}
			batch := WatchBatch{Revision: Revision(b.Revision), Events: b.Events, Successor: Revision(b.Successor), Created: b.Created, Progress: b.Progress}
			if !yield(batch) {
				return nil
			}
		}
		if ctx.Err() != nil {
			e := &Error{Op: methodWatch.name, causes: []error{conn.ContextError(ctx)}}
			if why := co.pool.Why(); why != nil {
				e.join(why)
			}
			return e
		}
		if err != nil {
			return muxError(err)
		}
		if len(batches) > 0 {
			continue
		}
		if outage := co.pool.Outage(); outage != nil && !errors.Is(outage, reported) && trouble != nil {
			reported = outage
			trouble(outage)
		}
		w.Wait()
	}
}

// watchEvent returns an event as a client with namespace ns sees it.
func watchEvent(ev *mvccpb.Event, ns string) Event {
	out := Event{KV: keyValue(ev.Kv, ns), Prev: keyValueOrNil(ev.PrevKv, ns)}
	if ev.Type == mvccpb.Event_DELETE {
		out.Type = EventDelete
	}
	return out
}

// canceledError returns the error that ends a canceled watch, or nil if it should resume on a new stream.
func canceledError(c watchmux.Cancellation, cfg *Config) error {
	reason := plainReason(c.Response)
	a, known := answered(reason)
	switch {
	case c.Response.CompactRevision > 0, errors.Is(a.kind, ErrCompacted):
		return &CompactedError{Wanted: Revision(c.Next), Revision: Revision(c.Response.CompactRevision)}
	case cfg.Username != "" && conn.NeedsToken(reason):
		return nil // each endpoint may have an outdated token; wrong credentials fail the next stream's login
	case cfg.Token != nil && conn.NeedsToken(reason) && (!c.Repeated || c.Established && conn.TokenCanBeReplaced(reason)):
		return nil // the next stream has another token
	case errors.Is(a.kind, ErrOverloaded) && !c.Established:
		// Another stream would be as full, and the established watches must not suffer for a new one.
		return &Error{Op: methodWatch.name, Kind: ErrLimit, Message: "the member's watch limit is reached; see --max-watches-per-stream and --max-watches"}
	case reason == "", known && a.fate != refused:
		return nil
	}
	return &Error{Op: methodWatch.name, Code: codes.Unknown, Message: reason, Kind: cmp.Or(a.kind, ErrInvalid)}
}

// plainReason returns the server's reason for canceling a watch, without the gRPC status text that may surround it.
func plainReason(resp *pb.WatchResponse) string {
	if _, desc, ok := strings.Cut(resp.CancelReason, " desc = "); ok {
		return desc
	}
	return resp.CancelReason
}
