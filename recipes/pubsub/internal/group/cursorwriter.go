package group

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/presence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// The cursor is stored when commitMessages were handled, or commitPause after the first of them.
const (
	commitMessages = 64
	commitPause    = 50 * time.Millisecond
)

// cursorWriterConfig is what a cursorWriter needs.
type cursorWriterConfig struct {
	topic        *store.Topic
	partition    int
	key          string // of the cursor
	memberID     string
	drainTimeout time.Duration
	// snapshot returns the next value of the cursor, in which the given messages are handled too.
	snapshot func(handled ...*delivery) store.Cursor
	// unstored counts the messages that were handled since the last snapshot.
	unstored func() int
	// dirty is notified when the cursor has changed.
	dirty wakeup.Signal
	life  *lifetime
}

// cursorWriter makes all writes of a partition's cursor, one at a time. It is safe for concurrent use, but open must
// succeed before any other write.
type cursorWriter struct {
	conf cursorWriterConfig

	writing     context.Context // outlasts the handlers' context, so that the last write is made
	stopWriting context.CancelFunc
	check       wakeup.Signal // a Seek or Bury may have moved the cursor
	drainBegan  atomic.Pointer[time.Time]

	// turn is a lock whose waiters can give up; it has capacity 1. It protects slot, and is held from a snapshot until
	// the tracker has the result of its write (invariant 6). It is taken before tracker.mu.
	turn chan struct{}
	slot *store.Slot
}

// newCursorWriter returns a writer that stops when lease ends, at the latest.
func newCursorWriter(lease context.Context, conf cursorWriterConfig) *cursorWriter {
	w := &cursorWriter{conf: conf, check: wakeup.New(), turn: make(chan struct{}, 1)}
	w.writing, w.stopWriting = context.WithCancel(client.WithReserve(lease))
	return w
}

// openedCursor is the result of cursorWriter.open.
type openedCursor struct {
	found    store.Cursor    // as the previous owner has left it
	revision client.Revision // at which found was read
	written  store.Cursor
}

// open reads the cursor and stores it as open by this member. That write and all later ones have the condition owned.
// resume returns the cursor that replaces the stored one.
func (w *cursorWriter) open(ctx context.Context, owned client.Compare, resume func(store.Cursor) store.Cursor) (openedCursor, error) {
	slot, stored, revision, err := w.conf.topic.OpenSlot(ctx, w.conf.key, owned)
	if err != nil {
		return openedCursor{}, err
	}
	if stored == nil {
		return openedCursor{}, fmt.Errorf("cursor of partition %d: %w", w.conf.partition, presence.ErrRejoin)
	}
	found := resume(*stored)
	cursor := found
	cursor.Owner = w.conf.memberID
	cursor.Open = true
	cursor.Seq++
	cursor.Blocked = false
	cursor.Edited = false
	cursor.Succeeded = cmp.Or(cursor.Succeeded, time.Now().UnixMilli())
	if err := slot.Put(ctx, cursor.Encode()); err != nil {
		return openedCursor{}, err
	}
	slot.OnNoSpace = w.stopIfDrainExpired
	w.slot = slot
	return openedCursor{found: found, revision: revision, written: cursor}, nil
}

// run stores the cursor after it has changed, until drained is closed or the consumer fails.
func (w *cursorWriter) run(drained <-chan struct{}) {
	var due <-chan time.Time
	for {
		select {
		case <-w.conf.dirty:
			if due == nil {
				due = time.After(commitPause)
			}
			if w.conf.unstored() < commitMessages {
				continue
			}
		case <-due:
		case <-drained:
			return
		}
		due = nil
		if w.conf.life.failure() != nil {
			return
		}
		if err := w.commit(nil); err != nil {
			return
		}
	}
}

// commitSoon makes run store the cursor within commitPause.
func (w *cursorWriter) commitSoon() { w.conf.dirty.Notify() }

// checkMoved makes watch read the cursor.
func (w *cursorWriter) checkMoved() { w.check.Notify() }

// watch fails the consumer if a Seek or Bury has changed the cursor, or the claim is lost. It returns then, or when ctx ends.
// A write would find that out too, but needs the turn, which a handler that hangs may hold.
func (w *cursorWriter) watch(ctx context.Context, owned client.Compare) {
	for {
		select {
		case <-w.check:
		case <-ctx.Done():
			return
		}
		err := w.conf.topic.CheckWriter(ctx, w.conf.key, w.conf.memberID, owned)
		if err != nil && ctx.Err() == nil {
			w.conf.life.fail(err)
			return
		}
	}
}

// commit stores the cursor. edit, if set, may change it and add operations. An error fails the consumer.
func (w *cursorWriter) commit(edit func(*store.Cursor) []client.Op) error {
	err := w.lock(w.writing)
	if err == nil {
		defer w.unlock()
		next := w.conf.snapshot()
		var ops []client.Op
		if edit != nil {
			ops = edit(&next)
		}
		err = w.slot.Put(w.writing, next.Encode(), ops...)
	}
	if err != nil {
		w.conf.life.fail(err)
	}
	return err
}

// lock takes the turn to write the cursor.
func (w *cursorWriter) lock(ctx context.Context) error {
	select {
	case w.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return retry.Why(ctx)
	}
}

func (w *cursorWriter) unlock() { <-w.turn }

// update runs fn in a transaction that also stores the messages as handled. The caller has the turn.
func (w *cursorWriter) update(ctx context.Context, ds []*delivery, fn attempt.TxFunc) error {
	fence := w.conf.snapshot()
	next := w.conf.snapshot(ds...)
	return w.slot.Update(ctx, next.Encode(), fence.Encode(), fn)
}

// putIf stores an encoded snapshot together with op. If a condition is false, it returns store.ErrMoved. The caller has
// held the turn since the snapshot.
func (w *cursorWriter) putIf(conditions []client.Compare, cursor []byte, op client.Op) error {
	return w.slot.PutIf(w.writing, conditions, cursor, op)
}

// beginDrain limits the wait for space in a full store to the drain timeout, like the wait for the handlers.
func (w *cursorWriter) beginDrain() { w.drainBegan.Store(new(time.Now())) }

func (w *cursorWriter) stopIfDrainExpired() {
	if began := w.drainBegan.Load(); began != nil && time.Since(*began) >= w.conf.drainTimeout {
		w.stopWriting()
	}
}
