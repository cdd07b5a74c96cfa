package subscribe

import (
	"context"
	"errors"
	"fmt"
	"time"
	"uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// A durable cursor is stored after durableMessages, every durablePause, at Client.Close, and at the end of the loop.
	durableMessages = 64
	durablePause    = time.Second
	// takeOversMax limits the tries to take a name whose owner writes its cursor meanwhile.
	takeOversMax = 16
)

// Cursor is the cursor of a durable subscription, in the process that has it. It is safe for concurrent use.
type Cursor struct {
	topic       *store.Topic
	name, owner string
	repeats     *attempt.Repeats
	start       *store.Place // where a new name begins; nil if it existed, or begins with whatever is left

	mu        chan struct{} // a mutex that a context can interrupt; protects what follows, and is held during writes
	slot      *store.Slot
	cur       store.Cursor
	dirty     int          // messages that were handled or repeated, and gaps, since the cursor was stored
	uncertain *uncertainTx // nil when the outcome of all transactions is known
}

// uncertainTx is a transaction of the loop's that was given up and may yet commit.
type uncertainTx struct {
	of          *Delivery
	next, fence store.Cursor // what it writes, and what is written instead
}

// takeOver makes the caller the owner of a durable name, which it creates if necessary. The same write stores a gap that
// only the caller or the first start knows of (invariant 6).
func takeOver(ctx context.Context, t *store.Topic, name string, first store.Start, gap bool) (*Cursor, error) {
	if err := store.CheckSegment(name); err != nil {
		return nil, fmt.Errorf("durable name: %w", err)
	}
	for tries := 1; ; tries++ {
		d, err := tryTakeOver(ctx, t, name, first, gap)
		if !errors.Is(err, store.ErrTaken) || tries == takeOversMax {
			return d, err
		}
	}
}

func tryTakeOver(ctx context.Context, t *store.Topic, name string, first store.Start, gap bool) (*Cursor, error) {
	slot, cur, _, err := t.OpenSlot(ctx, t.Keys.Durables+name)
	if err != nil {
		return nil, err
	}
	d := &Cursor{topic: t, name: name, owner: uuid.New().String(), mu: make(chan struct{}, 1), slot: slot}
	if cur == nil {
		start, err := t.Resolve(ctx, first)
		if err != nil {
			return nil, err
		}
		cur = new(start.Cursor())
		cur.Gap = start.Gap
		if !first.TakesWhatIsLeft() {
			d.start = &start
		}
	}
	d.cur = *cur
	d.cur.Owner = d.owner
	d.cur.Gap = cur.Gap || gap
	d.repeats = &attempt.Repeats{Consumer: store.Recipe.For(t.Client, t.Name).With("durable", name)}
	return d, d.save(ctx)
}

// trimmedWhileCreated reports whether a pass has overtaken the start of a new name before its cursor was stored. Such a pass
// counts no loss for the name.
func (d *Cursor) trimmedWhileCreated(resumed store.Place) bool {
	return d.start != nil && resumed.Trimmed > max(d.start.Trimmed, d.start.Position.Revision)
}

// awaitTakeOver reports whether another subscription has taken the name, or it was deleted. It returns false when ctx
// ends, and if the key cannot be watched; then the next write finds out.
func (d *Cursor) awaitTakeOver(ctx context.Context) bool {
	for kv, err := range follow.Key(ctx, d.topic.Client, d.topic.Keys.Durables+d.name, nil) {
		if err != nil {
			return false
		}
		if kv != nil {
			if cur, err := store.ParseCursor(kv.Value); err == nil && cur.Owner == d.owner {
				continue
			}
		}
		// A write tells a takeover from a deleted topic or a restored cluster, which the reader notices itself.
		if errors.Is(d.flush(ctx, 0), store.ErrTaken) {
			return true
		}
	}
	return false
}

func (d *Cursor) lock(ctx context.Context) error {
	select {
	case d.mu <- struct{}{}:
		return nil
	case <-ctx.Done():
		return retry.Why(ctx)
	}
}

func (d *Cursor) unlock() { <-d.mu }

// settle resolves an uncertain transaction.
func (d *Cursor) settle(ctx context.Context) error {
	if d.uncertain == nil {
		return nil
	}
	done, err := d.slot.Resolve(ctx, d.uncertain.next.Encode(), d.uncertain.fence.Encode())
	if err != nil {
		return err
	}
	if m := d.uncertain.of; done {
		advance(&d.cur, m.offset, m.endsGap.Load())
		m.committed = true
		m.inDoubt = true
	}
	d.uncertain = nil
	return nil
}

// save writes the cursor.
func (d *Cursor) save(ctx context.Context) error {
	if err := d.settle(ctx); errors.Is(err, store.ErrTaken) {
		return store.ErrTaken // without ErrUncertain, after which the subscription would take the name back
	} else if err != nil {
		return err
	}
	d.cur.Seq++
	if err := d.slot.Put(ctx, d.cur.Encode()); err != nil {
		return err
	}
	d.dirty = 0
	return nil
}

// flush stores the cursor if at least so many messages were handled since the last time. During Client.Close one is enough.
func (d *Cursor) flush(ctx context.Context, messages int) error {
	if d.topic.Client.Closed() {
		messages = min(messages, 1)
	}
	if err := d.lock(ctx); err != nil {
		return err
	}
	defer d.unlock()
	if d.dirty < messages {
		return nil
	}
	return d.save(ctx)
}

// flushAtClose stores the cursor when Client.Close begins, unless stop was called before. Close waits for that write.
func (d *Cursor) flushAtClose() (stop func()) {
	c := d.topic.Client
	allowClose := c.Cleanup()
	unregister := context.AfterFunc(c.Closing(), func() {
		defer allowClose()
		ctx, cancel := retry.Bounded(context.Background(), c)
		defer cancel()
		_ = d.flush(ctx, 1) // the loop's last flush reports a position that is not stored
	})
	return func() {
		if unregister() {
			allowClose()
		}
	}
}

// reached notes that all up to a position was handled.
func (d *Cursor) reached(at sequence.Position) {
	d.mu <- struct{}{}
	defer d.unlock()
	d.cur.Revision, d.cur.From = at.Revision, at.From
}

// noteGap records a gap. Call it before the cursor moves past the gap (invariant 6).
func (d *Cursor) noteGap() {
	d.mu <- struct{}{}
	defer d.unlock()
	if !d.cur.Gap {
		d.cur.Gap = true
		d.dirty++
	}
}

// done marks a message as handled. endsGap is that of its Delivery, and false if it had none.
func (d *Cursor) done(o store.Offset, endsGap bool) {
	d.mu <- struct{}{}
	defer d.unlock()
	if advance(&d.cur, o, endsGap) {
		d.dirty++
	}
}

// advance is Cursor.Advance, and forgets the repeats of the message and the gap that it ends.
func advance(cur *store.Cursor, o store.Offset, endsGap bool) bool {
	if !cur.Advance(o) {
		return false
	}
	cur.Repeats = nil
	cur.Errors = nil
	if endsGap {
		cur.Gap = false
	}
	return true
}

// repeated reports that a message is repeated for the nth time, and notes it for the next write of the cursor.
func (d *Cursor) repeated(ctx context.Context, o store.Offset, n int, cause error) {
	d.repeats.Report(o.String(), n, cause)
	if d.lock(ctx) != nil {
		return
	}
	defer d.unlock()
	if !d.cur.Handled(o) {
		d.cur.Repeats = map[string]int{o.String(): n}
		d.cur.Errors = map[string]int{store.ShortError(cause): 1}
		d.dirty++
	}
}

// resolve settles an uncertain transaction, and reports whether a message is handled.
func (d *Cursor) resolve(ctx context.Context, o store.Offset) (handled bool, _ error) {
	if err := d.lock(ctx); err != nil {
		return false, err
	}
	defer d.unlock()
	err := d.settle(ctx)
	if errors.Is(err, store.ErrTaken) {
		return false, store.ErrTaken // see save
	}
	return d.cur.Handled(o), err
}

// commit runs fn in a transaction that also marks a message as handled.
func (d *Cursor) commit(ctx context.Context, m *Delivery, fn attempt.TxFunc) error {
	if err := d.lock(ctx); err != nil {
		return err
	}
	defer d.unlock()
	if err := d.settle(ctx); err != nil {
		return err
	}
	if m.committed {
		if m.inDoubt { // the caller repeats a transaction whose outcome it has not learned
			m.inDoubt = false
			return nil
		}
		return attempt.ErrHandled
	}
	o := m.offset
	fence, next := d.cur, d.cur
	fence.Seq++
	next.Seq += 2
	advance(&next, o, m.endsGap.Load())
	if err := d.slot.Update(ctx, next.Encode(), fence.Encode(), fn); err != nil {
		d.cur.Seq += 2
		if errors.Is(err, client.ErrUncertain) {
			d.uncertain = &uncertainTx{of: m, next: next, fence: fence}
		}
		return err
	}
	d.cur = next
	d.dirty = 0
	m.committed = true
	return nil
}
