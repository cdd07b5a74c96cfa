package leasedkey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// remove deletes the keys of a claim that has ended, frees its slots, and stores the outcome. It continues until the
// cluster responds or the session ends, because a forgotten key would block all waiters.
func (c *Claim) remove(context.Context) {
	c.stop()
	gone, lost := c.loss()
	if c.stopping != nil { // immutable since the claim has ended
		c.awaitHolder()
	}
	left := false // keys may remain
	switch {
	case c.Token() != 0:
		c.watch.Stop()
		if !gone {
			c.outcome = c.delete(lost == nil || c.evicted && !c.spec.Delayed)
		}
		left = gone || c.outcome != nil
	case c.uncertain:
		ctx := c.spec.Session.LeaseContext()
		left = retry.Do(ctx, func() error { return c.deleteByLease(ctx) }) != nil
		if left {
			c.turn.suspect()
		}
	case c.interrupted:
		left = true
	}
	if lost != nil {
		c.outcome = lost
	}
	if left {
		c.deleteRemains(lost != nil && c.granted.Load())
	}
	c.spec.give(c.turn)
	c.workers.Wait()
	if c.outcome == nil && c.spec.Removed != nil {
		c.spec.spawn(func() { c.spec.Removed(c.spec.Session.LeaseContext()) })
	}
}

// deleteRemains deletes keys that remain because their session has ended. held says that their holder has lost them, and may
// still be running.
func (c *Claim) deleteRemains(held bool) {
	remains := lifecycle.Remains{
		Client:  c.spec.Client,
		Session: c.spec.Session,
		Attempt: lifecycle.Commit(c.spec.Client, c.deleteEach(c.ownership())...),
		Held:    held,
		Delayed: c.spec.Delayed,
		Scope:   &c.spec.Scope,
	}
	switch {
	case held:
		remains.Stopped = c.released.Done()
	case errors.Is(c.spec.Session.Err(), client.ErrSessionExpired):
		remains.Attempt = c.deleteByLease // with the operations of OnRelease
	}
	remains.Delete()
}

// ownership returns for each key the condition that it is this claim's. Without a token, it identifies them by their lease.
func (c *Claim) ownership() []client.Compare {
	ours := c.Guard()
	if c.Token() == 0 {
		for i := range ours {
			ours[i] = client.Lease(c.Key(i)).Equal(c.spec.Session.ID())
		}
	}
	return ours
}

// deleteEach returns operations that delete the i-th key if the i-th condition holds.
func (c *Claim) deleteEach(conditions []client.Compare) []client.Op {
	ops := make([]client.Op, len(conditions))
	for i, ours := range conditions {
		ops[i] = client.OpTxn([]client.Compare{ours}, []client.Op{client.OpDelete(c.Key(i))}, nil)
	}
	return ops
}

// give frees the slots of a turn, and starts the sweeps that they need.
func (s *Spec) give(t *turn) {
	for _, id := range t.give() {
		s.spawn(func() { sweep(s.Client, s.Session, id) })
	}
}

// spawn runs f, which must return when the session ends, on a goroutine that the session's client waits for when it is
// closed. It is for work that the next call need not wait for.
func (s *Spec) spawn(f func()) {
	if s.Session.Client().Go(func(context.Context) { f() }) != nil {
		go f() // the client is closed, so f only has to clean up in this process
	}
}

// deleteByLease makes one attempt to delete the keys if they have the session's lease, whatever their token.
func (c *Claim) deleteByLease(ctx context.Context) error {
	txn := c.spec.Client.Txn()
	for _, k := range c.spec.Keys {
		txn.If(client.Lease(k.Name).Equal(c.spec.Session.ID()))
		txn.Then(client.OpDelete(k.Name))
	}
	if c.spec.OnRelease != nil {
		txn.Then(c.spec.OnRelease(c)...)
	}
	_, err := txn.Commit(client.WithReserve(ctx))
	return err
}

// delete deletes the keys that still have the claim's token, and repeats that until it gets a response. If they are gone
// already, an earlier attempt without a response has deleted them. Without such an attempt, the claim was lost.
func (c *Claim) delete(clean bool) error {
	ctx := c.spec.Session.LeaseContext()
	var deleted, uncertain bool
	err := retry.Always(ctx, nil, func() (err error) {
		deleted, err = c.deleteOnce(ctx, clean)
		uncertain = uncertain || errors.Is(err, client.ErrUncertain)
		if err != nil && !errclass.Outage.Has(err) {
			refusal := err
			c.refusal.Store(&refusal)
			if clean && c.spec.OnRelease != nil && errors.Is(err, client.ErrPermissionDenied) {
				c.spec.Client.Logger().Warn("a release was denied; repeating it without its other writes, such as a hand-over", "key", c.Key(0), "err", err)
			}
			clean = false // the cluster may refuse only the operations of OnRelease, as a full store does
		}
		return err
	})
	switch {
	case err != nil: // the keys are gone, or go with the lease
		return fmt.Errorf("%w: the session ended before a response arrived: %w", client.ErrUncertain, cmp.Or(context.Cause(ctx), err))
	case !deleted && !uncertain:
		c.spec.Session.Doubt() // as in lose
		return c.spec.Lost(Loss{Token: c.Token(), Reason: ErrDeleted, At: time.Now()})
	}
	return nil
}

// deleteOnce returns whether it has deleted all keys, together. If one of them
// is not ours any more, it deletes the others by themselves.
func (c *Claim) deleteOnce(ctx context.Context, clean bool) (bool, error) {
	txn := c.spec.Client.Txn()
	for i, ours := range c.Guard() {
		txn.If(ours).Then(client.OpDelete(c.Key(i)))
	}
	if len(c.spec.Keys) > 1 {
		txn.Else(c.deleteEach(c.Guard())...)
	}
	if clean && c.spec.OnRelease != nil {
		txn.Then(c.spec.OnRelease(c)...)
	}
	res, err := txn.Commit(client.WithReserve(ctx))
	if err != nil {
		return false, err
	}
	return res.Succeeded, nil
}

// sweep deletes a key that a create without a response makes late. Such a key has the session's lease and no owner, and
// would block all waiters for as long as the session lives. sweep checks at once, and watches the key until the create can
// no longer arrive. A claim that uses the slot meanwhile adopts the key, so sweep takes a turn for each check.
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
