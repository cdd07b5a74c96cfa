package client

import "time"

const (
	// spareTime is how long, up to twice that, a watch stays on the stream after its loop has ended, for who goes on with
	// it.
	spareTime = time.Second
	// sparesMax bounds how many of them a stream has.
	sparesMax = 64
	// spareBatchesMax is how much one may receive meanwhile: it is not worth while where much happens.
	spareBatchesMax = 8
)

// Who waits for a key to change does so again soon, mostly: the next in line for a lock, at each of its turns. To end a
// watch, and with it perhaps the stream, and to make both anew is four messages, more than the event that is waited for.
// So a watch of one key from a revision on stays where it is for a moment when its loop has ended, as a spare. A new
// watch of the same key that begins after what that loop had taken continues it: nothing in between was left out, as
// what comes for a spare is queued, and the server never knows that there were two.

// spareKey says what a watch has to have in common with a spare to continue it.
type spareKey struct {
	ns  string
	req watchRequest // without its beginning
}

func (w *watcher) spareKey() spareKey {
	k := spareKey{w.ns, w.req}
	k.req.from, k.req.trouble = 0, nil
	return k
}

// spareLocked keeps a watcher whose loop has ended, if somebody may continue it.
func (h *watchHub) spareLocked(w *watcher) bool {
	key := w.spareKey()
	if !w.confirmed || w.req.from == 0 || w.req.progress || !w.req.keys.single() ||
		len(h.spares) >= sparesMax || h.spares[key] != nil {
		return false
	}
	delete(h.all, w)
	h.spares[key] = w
	w.spare = true
	if h.sweep == nil {
		h.sweep = time.AfterFunc(spareTime, h.sweepSpares)
	}
	return true
}

// continueLocked puts w in the place of a spare, if there is one that has missed nothing of what w wants.
func (h *watchHub) continueLocked(w *watcher) bool {
	s := h.spares[w.spareKey()]
	if s == nil || w.req.from <= s.taken {
		return false
	}
	delete(h.spares, s.spareKey())
	w.id, w.start, w.confirmed, w.reported = s.id, s.start, true, true
	h.byID[w.id] = w
	w.next = max(s.next, w.req.from)
	w.push(WatchBatch{Revision: w.req.from - 1, Created: true}, 0)
	for _, b := range s.queue {
		if b.Events = from(b.Events, w.req.from); len(b.Events) > 0 {
			w.push(b, 0) // they are few, see spareBatchesMax
		}
	}
	return true
}

// sweepSpares ends the spares that were there the last time as well.
func (h *watchHub) sweepSpares() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range h.spares {
		if s.stale {
			h.takeOffLocked(s)
		}
		s.stale = true
	}
	if len(h.spares) > 0 {
		h.sweep.Reset(spareTime)
		return
	}
	h.sweep = nil
	notify(h.wake)
}

// dropSparesLocked forgets all spares: they are not worth a place on another stream.
func (h *watchHub) dropSparesLocked() {
	clear(h.spares)
	if h.sweep != nil {
		h.sweep.Stop()
		h.sweep = nil
	}
}
