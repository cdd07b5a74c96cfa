package ephemeral

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

const (
	// lateCreation is how long a creation without a response may still be applied.
	lateCreation = 30 * time.Second
	// repairInterval is the least time between two reactions to changes by others.
	repairInterval = 100 * time.Millisecond
	// leasesMax limits how many of our sessions' leases are remembered. Older ones have expired.
	leasesMax = 8
)

// writer is the goroutine that makes the store match a Key's desired state.
type writer struct {
	*Key
	session *client.Session
	stopped <-chan struct{}  // closed when the owner no longer relies on the key in this session
	epoch   uint64           // the client's, when the session was opened; stored belongs to it
	release func()           // ends the claim on this session; nil without one
	leases  []client.LeaseID // of the sessions, this and earlier ones, on which the key was claimed

	stored  client.KV       // the key as last seen, ours or not; zero if there was none
	seen    client.Revision // of the last change of the key that we know of
	unsure  bool            // stored may be out of date
	patient bool            // wait for another owner's key to go, rather than end

	lateUntil time.Time // until then, a creation without a response may be applied
	repaired  time.Time
}

// run keeps the key, and removes it when the Key has ended. life ends when the client is closed.
func (w *writer) run(life context.Context) {
	defer context.AfterFunc(life, func() { w.end(context.Cause(life)) })()
	_ = w.scope.Settle(w.ctx) // fails only when the Key has ended
	for w.ctx.Err() == nil {
		ctx, cancel := context.WithCancel(w.ctx)
		w.mu.Lock()
		w.interrupt = cancel
		w.mu.Unlock()
		if err := retry.Always(ctx, w.warn, func() error { return w.maintain(ctx) }); errors.Is(err, client.ErrClosed) {
			w.end(err)
		}
		cancel()
	}
	if w.session == nil {
		close(w.gone)
		return
	}
	ctx, cancel := ctxjoin.WithCancel(w.session.LeaseContext(), life)
	defer cancel()
	w.remove(ctx)
	w.unclaim()
	close(w.gone)
	w.deleteLateCreation(ctx)
}

// maintain writes the desired state, then waits until the key changes, the session is
// lost, or ctx ends. It returns nil if it should be called again without a pause.
func (w *writer) maintain(ctx context.Context) error {
	if err := w.open(); err != nil {
		want, _ := w.snapshot()
		return w.report(want, err, w.ctx.Err() != nil)
	}
	if released := w.claim(); released != nil {
		w.awaitClaim(ctx, released)
		return nil
	}
	for done := false; !done; {
		want, _ := w.snapshot()
		value := want.value
		if want.update != nil {
			value = want.update.value
		}
		var err error
		switch {
		case w.ctx.Err() != nil:
			return nil
		case want.hidden:
			done, err = w.hide()
		case w.stored.ModRevision != 0 && !w.ours():
			if !w.conflict(w.stored) {
				return nil
			}
			return w.awaitChange(ctx, w.session.Context())
		default:
			done, err = w.put(value)
		}
		if err != nil {
			return w.report(want, err, w.session.Err() != nil)
		}
		if done {
			w.commit(want)
		}
	}
	return w.awaitChange(ctx, w.session.Context())
}

// open makes sure that there is a live session.
func (w *writer) open() error {
	if w.session != nil {
		if w.session.Err() == nil {
			return nil
		}
		w.publish(func(s *state) { s.err, s.refused = w.session.Err(), false })
	}
	s, err := w.cfg.Session, error(nil)
	if s == nil {
		s, err = w.cfg.Client.Session(w.ctx)
	} else if err = s.Err(); err != nil {
		w.end(err)
	}
	if err != nil {
		return err
	}
	// The cluster may have been replaced, so the old mod revision must not be compared.
	w.stored, w.unsure, w.session = client.KV{}, w.session != nil, s
	w.epoch = w.cfg.Client.Epoch()
	w.unclaim()
	w.stopped = w.hold(s)
	return nil
}

// ours reports whether the key exists and belongs to this owner.
func (w *writer) ours() bool { return w.owns(w.stored) }

func (w *writer) owns(kv client.KV) bool {
	switch {
	case kv.ModRevision == 0:
		return false
	case w.cfg.Owns != nil:
		return w.cfg.Owns(kv.Value)
	}
	return slices.Contains(w.leases, kv.Lease)
}

// conflict reports another owner's key, and whether to wait for it. If not, it ends the Key.
func (w *writer) conflict(theirs client.KV) (wait bool) {
	err := w.cfg.Taken(theirs)
	if !w.patient {
		w.end(err)
		return false
	}
	w.publish(func(s *state) { s.err, s.refused = err, false })
	if w.cfg.Recipe != nil { // reported once, so silence does not mean that it has ended
		w.cfg.Recipe.For(w.cfg.Client, w.cfg.Name).Event("cannot maintain key; retrying", err, "key", w.cfg.Key)
	}
	return true
}

// awaitClaim waits until another Key of the session has released its claim, the session is lost, or ctx ends.
func (w *writer) awaitClaim(ctx context.Context, released <-chan struct{}) {
	if w.conflict(client.KV{Key: w.cfg.Key, Lease: w.session.ID()}) {
		select {
		case <-released:
		case <-w.session.Context().Done():
		case <-ctx.Done():
		}
	}
}

// put makes one attempt to store the value. If done is false and there is no error,
// the key was not as expected, and stored is up to date again.
func (w *writer) put(value []byte) (done bool, err error) {
	next := client.KV{Value: value, Lease: w.session.ID()}
	if w.unsure || w.stored.Lease != next.Lease || !bytes.Equal(w.stored.Value, value) {
		next.ModRevision, err = w.write(client.OpPut(w.cfg.Key, value, client.WithLease(next.Lease)))
		if errors.Is(err, client.ErrUncertain) && w.stored.ModRevision == 0 {
			w.lateUntil = time.Now().Add(lateCreation)
		}
		if next.ModRevision == 0 {
			return false, err
		}
		w.stored = next
	}
	w.patient = w.cfg.Conflict == WaitAlways
	return true, nil
}

// hide makes one attempt to mark the key and delete it. Its results are as put's.
func (w *writer) hide() (done bool, err error) {
	if w.ours() {
		done, err = w.put(w.marked(w.stored.Value))
		if !done && !refusals.Has(err) { // a full store must not keep the key visible
			return false, err
		}
	}
	return w.delete()
}

func (w *writer) marked(value []byte) []byte { return w.cfg.MarkHidden(value, true) }

// refusals are the responses of the cluster that a prompt retry would not change.
const refusals = errclass.Full | errclass.Denied | errclass.Permanent

// delete makes one attempt to delete the key if it is ours. Its results are as put's.
func (w *writer) delete() (done bool, err error) {
	if !w.unsure && !w.ours() {
		return true, nil
	}
	rev, err := w.write(client.OpDelete(w.cfg.Key))
	if rev != 0 {
		w.stored = client.KV{}
	}
	return rev != 0, err
}

// write applies op if the key is as last seen, and returns the revision, or zero if it
// was not. Only the end of the session cancels the request: the outcome is needed
// even if the desired state changes meanwhile.
func (w *writer) write(op client.Op) (client.Revision, error) {
	ctx := w.session.LeaseContext()
	if w.cfg.Reserve {
		ctx = client.WithReserve(ctx)
	}
	res, err := w.cfg.Client.Txn().InEpoch(w.epoch).
		If(client.ModRevision(w.cfg.Key).Equal(w.stored.ModRevision)).
		Then(op).
		Else(client.OpGet(w.cfg.Key)).
		Commit(ctx)
	switch {
	case err != nil:
		w.unsure = w.unsure || errors.Is(err, client.ErrUncertain)
		if errors.Is(err, client.ErrLeaseNotFound) {
			w.session.Doubt()
		}
		return 0, err
	case res.Succeeded:
		w.seen, w.unsure = res.Revision, false
		return res.Revision, nil
	case len(res.Results[0].Get.KVs) == 0:
		w.observe(client.KV{})
	default:
		w.observe(res.Results[0].Get.KVs[0])
	}
	return 0, nil
}

// observe records what is in the store, and adopts an edit of our value.
func (w *writer) observe(kv client.KV) {
	// A key that is not newer than what we knew has come back with a restored cluster.
	restored := kv.ModRevision != 0 && kv.ModRevision <= w.seen
	wasOurs := w.ours()
	w.stored, w.unsure = kv, false
	if kv.ModRevision != 0 {
		w.seen = kv.ModRevision
	}
	ours := w.ours()
	if restored && !ours {
		w.patient = true // a predecessor's key, which expires with its lease
	}
	edited := ours && !restored && kv.Version > 1 && w.cfg.Owns != nil
	if edited {
		kv.Value = w.cfg.MarkHidden(kv.Value, false) // the mark is never adopted
	}
	w.publish(func(s *state) {
		if wasOurs && !ours && !s.hidden {
			s.losses++
		}
		pending := s.saved < s.version || s.update != nil && bytes.Equal(kv.Value, s.update.value)
		if edited && !pending && !bytes.Equal(kv.Value, s.value) {
			s.value = kv.Value
			if s.update != nil && s.update.uncertain {
				s.finish(errEditedMeanwhile)
			}
			s.finish(errStale)
			w.cfg.Changed(s.value)
		}
	})
}

// commit records that the store matches want.
func (w *writer) commit(want state) {
	w.publish(func(s *state) {
		s.tried, s.saved, s.err, s.refused = want.version, want.version, nil, false
		if s.update != nil && s.update == want.update {
			s.value = s.update.value
			s.finish(nil)
			w.cfg.Changed(s.value)
		}
	})
}

// report records that an attempt to store want has failed, and drops an update that the
// cluster has refused. interrupted says that the end of the session or of the Key has
// cancelled the attempt. report returns err if the next attempt should wait.
func (w *writer) report(want state, err error, interrupted bool) error {
	if want.update != nil && errors.Is(err, client.ErrUncertain) {
		want.update.uncertain = true
	}
	refused := !interrupted && refusals.Has(err)
	w.publish(func(s *state) {
		if !refused || s.update == nil || s.update != want.update {
			s.tried, s.err, s.refused = want.version, err, refused
			return
		}
		if s.update.uncertain {
			err = fmt.Errorf("%w: %w", client.ErrUncertain, err)
		}
		s.finish(err)
		interrupted = true
	})
	if interrupted {
		return nil
	}
	return err
}

// publish tells callers what the writer knows about the key, and applies f.
func (w *writer) publish(f func(*state)) {
	rev := client.Revision(0)
	if w.ours() {
		rev = w.stored.ModRevision
	}
	w.edit(func(s *state) {
		s.session, s.rev = w.session, rev
		f(s)
	})
}

// warn reports an error that the writer works around.
func (w *writer) warn(err error) {
	if w.cfg.Recipe != nil {
		w.cfg.Recipe.For(w.cfg.Client, w.cfg.Name).Guarded().Trouble("cannot maintain key; retrying", err, "key", w.cfg.Key)
	}
}

// awaitChange waits until the key differs from stored, or either context ends. It returns an error if the key cannot be
// read or watched.
func (w *writer) awaitChange(ctx, until context.Context) error {
	ctx, cancel := ctxjoin.WithCancel(ctx, until)
	defer cancel()
	if ctx.Err() != nil {
		return nil
	}
	for kv, err := range follow.Key(ctx, w.cfg.Client, w.cfg.Key, nil) {
		switch {
		case ctx.Err() != nil || until.Err() != nil:
			return nil
		case err != nil:
			return err
		case kv == nil:
			kv = &client.KV{}
		}
		if kv.ModRevision != w.stored.ModRevision {
			w.observe(*kv)
			backoff.Sleep(ctx, time.Until(w.repaired.Add(repairInterval)))
			w.repaired = time.Now()
			break
		}
	}
	return nil
}

// remove deletes the key if it is ours, unless the session ends first.
func (w *writer) remove(ctx context.Context) {
	s, _ := w.snapshot()
	orderly := errors.Is(context.Cause(w.ctx), w.cfg.Removed) || w.cfg.Client.Closed()
	// If the cluster refuses the last value, watchers see a loss.
	switch {
	case s.hidden:
		_ = retry.Do(ctx, func() error { return w.putLast(w.marked) })
	case w.cfg.Last != nil && !s.failed && orderly:
		_ = retry.Do(ctx, func() error { return w.putLast(w.cfg.Last) })
	}
	w.awaitStop(ctx)
	err := retry.Always(ctx, w.warn, w.deleteOurs)
	if err != nil { // that of the last attempt; an earlier one may have been applied
		cause := errors.Join(w.session.Err(), err)
		w.removeErr = fmt.Errorf("remove key %q: %w: the session ended before a response arrived: %w", w.cfg.Key, client.ErrUncertain, cause)
		w.deleteRemains()
	}
}

// putLast stores what last makes of the value, if the key is ours.
func (w *writer) putLast(last func([]byte) []byte) error {
	for w.ours() {
		value := last(w.stored.Value)
		done, err := w.put(value)
		if err != nil {
			return err
		}
		if done {
			w.publish(func(s *state) {
				s.value = value
				w.cfg.Changed(value)
			})
			break
		}
	}
	return nil
}

func (w *writer) deleteOurs() error {
	for {
		done, err := w.delete()
		if err != nil {
			w.publish(func(s *state) { s.err = err })
		}
		if done || err != nil {
			return err
		}
	}
}

// deleteLateCreation deletes the key again if a late creation brings it back. That can happen for as long as the lease
// lives, which in Client.Close is longer than the session.
func (w *writer) deleteLateCreation(ctx context.Context) {
	ctx, cancel := context.WithDeadline(ctx, w.lateUntil)
	defer cancel()
	_ = retry.Always(ctx, nil, func() error { // what stays behind expires with the session
		for ctx.Err() == nil {
			err := w.awaitChange(ctx, w.session.LeaseContext())
			if w.claim() != nil {
				return nil // a successor on the same session takes such a key for its own
			}
			err = errors.Join(err, w.deleteOurs())
			w.unclaim()
			if err != nil {
				return err
			}
		}
		return nil
	})
}
