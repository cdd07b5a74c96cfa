package pubsub

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

const (
	// A durable name's cursor is stored when so many messages were handled, or when
	// the last time is this long ago, and at the end of the loop.
	durableMessages = 64
	durablePause    = time.Second
)

// durable is the cursor of a durable name, of the one process that has it.
type durable struct {
	topic *topic
	now   func() time.Time

	mu     sync.Mutex // protects what follows
	slot   slot
	cur    cursor
	dirty  int
	stored time.Time
	doubt  *doubt // nil when it is known what became of all transactions
}

// doubt is a transaction of a handler's that was given up and may be executed.
type doubt struct {
	of          Offset
	next, fence cursor // what it writes, and what is written instead
}

// takeDurable takes a durable name over, or makes it.
func (t *topic) takeDurable(ctx context.Context, epoch uint64, from Start) (*durable, error) {
	if err := checkPart(from.name); err != nil {
		return nil, fmt.Errorf("durable name: %w", err)
	}
	d := &durable{topic: t, now: time.Now, slot: slot{topic: t, epoch: epoch, key: t.keys.durable(from.name)}}
	res, err := t.client.Get(ctx, d.slot.key)
	if err != nil {
		return nil, err
	}
	if len(res.KVs) > 0 {
		d.slot.mod = res.KVs[0].ModRevision
		if d.cur, err = parseCursor(res.KVs[0].Value); err != nil {
			return nil, err
		}
	} else {
		p, err := t.resolve(ctx, from.firstUse())
		if err != nil {
			return nil, err
		}
		d.cur = startAt(p)
	}
	d.cur.Owner = uuid.NewString()
	if err := d.store(ctx); err != nil {
		return nil, err
	}
	return d, nil
}

// place returns where the name's subscription begins.
func (d *durable) place() place {
	return place{at: d.cur.position(), after: d.cur.After}
}

// settle finds out what became of a transaction that was given up, and returns the message
// that it has handled.
func (d *durable) settle(ctx context.Context) (handled Offset, err error) {
	if d.doubt == nil {
		return handled, nil
	}
	done, err := d.slot.resolve(ctx, d.doubt.next.encode(), d.doubt.fence.encode())
	if err != nil {
		return handled, err
	}
	if done {
		handled = d.doubt.of
		if d.doubt.next.After.Compare(d.cur.After) > 0 {
			d.cur.After = d.doubt.next.After
		}
	}
	d.doubt = nil
	return handled, nil
}

// store writes the cursor.
func (d *durable) store(ctx context.Context) error {
	if _, err := d.settle(ctx); err != nil {
		return err
	}
	d.cur.Seq++
	if err := d.slot.put(ctx, d.cur.encode()); err != nil {
		return err
	}
	d.dirty, d.stored = 0, d.now()
	return nil
}

// handled notes that the loop has asked for the message after this one.
func (d *durable) handled(ctx context.Context, o Offset) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if o.Compare(d.cur.After) > 0 {
		d.cur.After = o
		d.dirty++
	}
	if d.dirty < durableMessages && d.now().Sub(d.stored) < durablePause {
		return nil
	}
	return d.store(ctx)
}

// reached notes that all up to a position was handled.
func (d *durable) reached(at sequence.Position) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cur.Revision, d.cur.From = at.Revision, at.From
}

func (d *durable) done(o Offset) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if o.Compare(d.cur.After) > 0 {
		d.cur.After = o
		d.dirty++
	}
}

func (d *durable) commit(ctx context.Context, o Offset, fn func(tx *client.Tx) error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if handled, err := d.settle(ctx); err != nil || handled == o {
		return err
	}
	fence, next := d.cur, d.cur
	fence.Seq++
	next.Seq += 2
	if o.Compare(next.After) > 0 {
		next.After = o
	}
	if err := d.slot.update(ctx, next.encode(), fence.encode(), fn); err != nil {
		d.cur.Seq += 2
		if errors.Is(err, client.ErrUncertain) {
			d.doubt = &doubt{of: o, next: next, fence: fence}
		}
		return err
	}
	d.cur, d.dirty, d.stored = next, 0, d.now()
	return nil
}

// end stores the cursor after the loop, and returns why the loop ended.
func (d *durable) end(err error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if errors.Is(err, ErrTaken) || d.dirty == 0 {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	if failed := d.store(ctx); failed != nil {
		if errors.Is(err, errStopped) {
			// The loop takes no more values. Its last messages are delivered again.
			d.topic.client.Logger().Warn("cannot store the durable cursor", "key", d.slot.key, "error", failed)
			return err
		}
		return errors.Join(err, failed)
	}
	return err
}

// DeleteDurable deletes a durable name, so that its next subscription starts fresh. A running subscription ends with
// [ErrTaken].
func (t *topic) DeleteDurable(ctx context.Context, name string) error {
	if _, err := t.client.Delete(ctx, t.keys.durable(name)); err != nil {
		return fmt.Errorf("delete durable name %q of topic %q: %w", name, t.name, err)
	}
	return nil
}
