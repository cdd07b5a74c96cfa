package contender

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// undoTimeout bounds how long a call that has failed waits for its keys to be deleted.
const undoTimeout = 2 * time.Second

// abort ends a claim that did not get what it wanted, and waits for the removal, so
// that a caller who sees the error finds neither its keys nor its turn in the way.
func (c *Claim) abort(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, undoTimeout)
	defer cancel()
	c.release()
	if c.uncertain && c.Token() == 0 && c.spec.Session.Err() == nil && c.deleteUnknown(ctx) != nil {
		c.turn.suspect()
	}
	c.undo()
	select {
	case <-c.removed:
	case <-ctx.Done():
	}
}

// deleteUnknown deletes the keys that a failed create may have made. It works on a full store.
func (c *Claim) deleteUnknown(ctx context.Context) error {
	var ours []client.Compare
	txn := c.spec.Client.Txn()
	for _, k := range c.spec.Keys {
		ours = append(ours, client.Lease(k.Name).Equal(c.spec.Session.ID()))
		txn.Then(client.OpDelete(k.Name))
	}
	if c.spec.Farewell != nil {
		txn.Then(c.spec.Farewell(c)...)
	}
	_, err := txn.If(ours...).Commit(ctx)
	return err
}

// undo starts remove, once.
func (c *Claim) undo() { c.removal.Do(func() { c.spawn(func(context.Context) { c.remove() }) }) }

// remove makes sure that the keys are gone, gives the turn back and leaves the
// result in outcome. The claim has ended already.
//
// It goes on until it knows, or until the session ends and the lease takes the
// keys along: a key that was forgotten would keep all others waiting.
func (c *Claim) remove() {
	c.stop()
	lost, gone := c.loss()
	if c.Token() != 0 {
		c.watch.Stop()
		if !gone {
			c.outcome = c.delete(lost == nil)
		}
	}
	if lost != nil {
		c.outcome = lost
	}
	for _, id := range c.turn.give() {
		c.spawn(func(context.Context) { sweep(c.spec.Client, c.spec.Session, id) })
	}
	c.workers.Wait()
	close(c.removed)
	if c.outcome == nil && c.spec.Removed != nil {
		c.spec.Removed(c.spec.Session.Context())
	}
}

// delete deletes the keys, those that still are the ones that we have created;
// again and again until an answer comes. That they are not is how an earlier
// attempt looks that was executed and whose answer was lost; without such an
// attempt, somebody else has deleted them.
func (c *Claim) delete(clean bool) error {
	ctx := c.spec.Session.Context()
	var deleted, uncertain bool
	err := retry.Always(ctx, nil, func() (err error) {
		deleted, err = c.deleteOnce(ctx, clean)
		uncertain = uncertain || errors.Is(err, client.ErrUncertain)
		if err != nil && (!retry.Temporary(err) || errors.Is(err, client.ErrNoSpace)) {
			refusal := err
			c.refusal.Store(&refusal)
			clean = false // it may be the farewell that is refused, such as by a store that is full
		}
		return err
	})
	switch {
	case err != nil: // the keys are gone, or go with the lease
		return fmt.Errorf("%w: the session ended before a response arrived: %w", client.ErrUncertain, cmp.Or(context.Cause(ctx), err))
	case !deleted && !uncertain:
		return c.spec.Lost(Loss{Token: c.Token(), Reason: ErrDeleted, At: time.Now()})
	}
	return nil
}

// deleteOnce returns whether it has deleted all keys, together. If one of them
// is not ours any more, it deletes the others by themselves.
func (c *Claim) deleteOnce(ctx context.Context, clean bool) (bool, error) {
	txn := c.spec.Client.Txn()
	for i, ours := range c.Guard() {
		del := client.OpDelete(c.Key(i))
		txn.If(ours).Then(del)
		if len(c.spec.Keys) > 1 {
			txn.Else(client.OpTxn([]client.Compare{ours}, []client.Op{del}, nil))
		}
	}
	if clean && c.spec.Farewell != nil {
		txn.Then(c.spec.Farewell(c)...)
	}
	res, err := txn.Commit(ctx)
	if err != nil {
		return false, err
	}
	return res.Succeeded, nil
}

// sweep removes a key that a create has made, or makes late, whose answer nobody
// waited for: the key has our lease, so it would live as long as the session, and
// all others would wait for somebody who does not know of it. It looks at once,
// and watches the key until no such create can arrive any more. A goroutine that
// uses the slot meanwhile takes the key over, or deletes it as its own; so the
// sweeper only looks in turn.
func sweep(c *client.Client, s *client.Session, id slotID) {
	ctx := s.Context()
	key := id.key[len(c.Prefix()):]
	err := retry.Always(ctx, nil, func() error {
		for {
			rev, err := sweepOnce(ctx, c, s, id, key)
			if err != nil {
				return err
			}
			until, ok := slots.sweepUntil(id)
			if !ok {
				return nil
			}
			if err := awaitPut(ctx, c, key, rev, until); err != nil {
				return err
			}
		}
	})
	if err != nil { // the session is ending, and its lease takes the key along
		<-ctx.Done()
		slots.sweepUntil(id)
	}
}

// sweepOnce deletes the key, in turn, if it has the session's lease. It returns the
// revision at which there was none.
func sweepOnce(ctx context.Context, c *client.Client, s *client.Session, id slotID, key string) (client.Revision, error) {
	t, err := slots.take(ctx, []slotID{id}, true)
	if err != nil {
		return 0, err
	}
	defer t.give()
	res, err := c.Txn().If(client.Lease(key).Equal(s.ID())).Then(client.OpDelete(key)).Commit(ctx)
	if err != nil {
		return 0, err
	}
	return res.Revision, nil
}

// awaitPut returns nil when the key is written after rev, or at the time until.
func awaitPut(ctx context.Context, c *client.Client, key string, rev client.Revision, until time.Time) error {
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	for _, err := range c.Watch(ctx, key, client.FromRevision(rev+1), client.WithoutDeletes()) {
		if ctx.Err() == nil {
			return err
		}
	}
	return nil
}
