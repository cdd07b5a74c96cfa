package leasedkey

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// ErrStale means that a decision was based on an outdated view, and must be made again.
var ErrStale = errors.New("view is outdated")

// Rewrite gives the i-th key another value. The key keeps its create revision
// and its lease, so the claim keeps its position and its token. It does so only
// while the conditions hold, if there are any: they must be such that, once they
// do not hold, they never do again.
//
// Errors: [ErrStale] when a condition does not hold; the loss, or spec.Released made one, when the key is not this claim's
// any more; client.ErrUncertain when a response is missing, so that the value may
// have been written, or may still be; those of ctx; and those of the client that
// waiting does not cure.
func (c *Claim) Rewrite(ctx context.Context, i int, value []byte, only ...client.Compare) error {
	select {
	case <-c.writing:
		defer func() { c.writing <- struct{}{} }()
	case <-ctx.Done():
		return retry.Why(ctx)
	}
	return c.rewrite(ctx, i, value, only)
}

// rewrite writes only over the state that it has seen, so that no attempt whose
// response was lost can land on a later value.
func (c *Claim) rewrite(ctx context.Context, i int, value []byte, only []client.Compare) error {
	key := c.Key(i)
	seen := max(c.written[i], c.Token()) // the key's last change, if no other client has written it since
	sent := false                        // an earlier attempt got no response
	err := retry.Do(ctx, func() error {
		for {
			res, err := c.spec.Client.Txn().
				If(client.CreateRevision(key).Equal(c.Token()), client.ModRevision(key).Equal(seen)).
				If(only...).
				Then(client.OpPut(key, value, client.KeepLease())).
				Else(client.OpGet(key)).
				Commit(client.WithReserve(ctx))
			if !sent && errors.Is(err, client.ErrNoSpace) && errors.Is(err, client.ErrUncertain) {
				return c.resolveRefusal(ctx, i, value, seen, err)
			}
			if err != nil {
				sent = sent || errors.Is(err, client.ErrUncertain)
				return err
			}
			if res.Succeeded {
				c.written[i] = res.Revision
				return nil
			}
			switch kvs := res.Results[0].Get.KVs; {
			case len(kvs) == 0 || kvs[0].CreateRevision != c.Token():
				return c.Ended()
			case sent && string(kvs[0].Value) == string(value):
				c.written[i] = kvs[0].ModRevision
				return nil
			case seen == kvs[0].ModRevision:
				return ErrStale
			default:
				if err := c.heed(i, kvs[0]); err != nil {
					return err
				}
				seen = kvs[0].ModRevision
			}
		}
	})
	if err != nil && ctx.Err() != nil {
		return errors.Join(err, retry.Why(ctx))
	}
	return err
}

// heed passes a value that is about to be overwritten to the recipe, and returns the loss if the claim is lost.
func (c *Claim) heed(i int, kv client.KV) error {
	if c.spec.Changed == nil {
		return nil
	}
	c.spec.Changed(c, i, kv)
	_, lost := c.loss()
	return lost
}

// resolveRefusal finds out whether etcd has applied a write that it refused for its quota. A caller that cannot know
// must undo the write, which a full store refuses too, and would have to give up the claim.
func (c *Claim) resolveRefusal(ctx context.Context, i int, value []byte, seen client.Revision, refusal error) error {
	kv, err := c.spec.Client.GetOne(ctx, c.Key(i))
	switch {
	case err != nil || kv.CreateRevision != c.Token():
	case kv.ModRevision == seen:
		return fmt.Errorf("write %s: %w", kv.Key, client.ErrNoSpace)
	case string(kv.Value) == string(value):
		c.written[i] = kv.ModRevision
		return nil
	}
	return refusal
}
