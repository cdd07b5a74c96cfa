package client

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client/internal/watchmux"
)

// loopWait is how long a started watch stays on its member without a loop. A later loop watches again from the same revision.
const loopWait = time.Second

// watchStart is where a watch from "now" begins: at the call of Watch, however much later its loop does.
type watchStart struct {
	client *Client
	epoch  uint64
	from   Revision // zero if the client had never reached its cluster

	// The watch that a member has started or refused. It belongs to the loop that stops expiry, which is nil without one.
	mux    watchMux
	held   *watchmux.Watch[Event]
	expiry *time.Timer
}

// startWatch fixes the revision from which a watch yields changes.
func (c *Client) startWatch(ctx context.Context, req watchRequest) *watchStart {
	s := &watchStart{client: c, epoch: c.Epoch()}
	if mux, w, err := c.addWatch(req, true); err == nil { // otherwise the loop meets the same error
		s.hold(ctx, mux, w)
	}
	if seen := c.Seen(); s.from == 0 && seen > 0 {
		s.from = seen + 1
	}
	return s
}

// hold waits for a member's response to w, and keeps w for the loop. Without a response it removes w.
func (s *watchStart) hold(ctx context.Context, mux watchMux, w *watchmux.Watch[Event]) {
	co := s.client.core
	ctx, cancel := context.WithTimeout(ctx, co.cfg.RequestTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, w.Wake)()
	for {
		from, responded := mux.Start(w)
		if responded {
			s.from = Revision(from)
			s.mux, s.held = mux, w
			s.expiry = time.AfterFunc(loopWait, func() { mux.Remove(w) })
			return
		}
		if ctx.Err() != nil || co.pool.Outage() != nil {
			mux.Remove(w)
			return
		}
		w.Wait()
	}
}

// watch is [Client.watch] from a position. The first loop, whose position is the start, takes over the held watch.
func (s *watchStart) watch(ctx context.Context, req watchRequest, at watchPosition, yield func(WatchBatch) bool) error {
	c := s.client
	if s.expiry != nil && s.expiry.Stop() {
		defer s.mux.Remove(s.held)
		return c.core.consume(ctx, s.mux, s.held, req.trouble, yield)
	}
	req.from = at.from
	if req.from == 0 {
		// No read of this client is older than its first response, which a watch waits for.
		if err := c.watch(ctx, req, func(WatchBatch) bool { return false }); err != nil {
			return err
		}
		if first := Revision(c.core.pool.FirstSeen()); first > 0 {
			req.from = first + 1
		}
	}
	var changed error
	err := c.watch(ctx, req, func(b WatchBatch) bool {
		if b.Created && c.Epoch() != at.epoch {
			changed = &Error{Op: methodWatch.name, Kind: ErrClusterChanged}
			return false
		}
		return yield(b)
	})
	if changed != nil {
		return changed
	}
	return err
}
