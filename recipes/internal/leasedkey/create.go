package leasedkey

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Entry is what a recipe adds to the transaction that creates the keys: more
// conditions, and operations for either case.
type Entry struct {
	If   []client.Compare
	Then []client.Op
	Else []client.Op
	// Value, if not nil, replaces the value of the first key.
	Value []byte
}

// ForeignError means that one of the claim's keys exists without the session's lease, or that a key of another recipe is
// in the queue.
type ForeignError struct {
	Key    string
	Recipe string // the recipe that the key belongs to, or layout.Unknown
}

// Error tells the key.
func (e *ForeignError) Error() string {
	return fmt.Sprintf("key %s was put by another client", e.Key)
}

// SetValue replaces the value that all keys are created with. It must be called before [Claim.Run].
func (c *Claim) SetValue(value []byte) {
	for i := range c.spec.Keys {
		c.spec.Keys[i].Value = value
	}
}

// Create puts the keys into the store if none of them exists and the conditions
// of the entry hold. created says that it did, and that the view has the results
// of Then; otherwise it has those of Else, and [Claim.Token] tells whether the
// keys exist because an earlier attempt has made them.
//
// The request does not end with ctx: should the caller give up, the response is
// still needed to know what to undo. It can be repeated: the keys' names are the
// session's, so if an earlier attempt was executed after all, the next one finds
// the keys, and takes them as its own if they have our lease.
//
// Errors: those of ctx, the loss of the claim, [*ForeignError], and those of the
// client that waiting does not cure.
func (c *Claim) Create(ctx context.Context, e Entry) (view View, created bool, err error) {
	txn := c.spec.Client.Txn()
	for i, k := range c.spec.Keys {
		if i == 0 && e.Value != nil {
			k.Value = e.Value
		}
		txn.If(client.Missing(k.Name))
		txn.Then(client.OpPut(k.Name, k.Value, client.WithLease(c.spec.Session.ID())))
		txn.Else(client.OpGet(k.Name))
	}
	txn.If(e.If...).Then(e.Then...).Else(e.Else...)
	var res *client.TxnResult
	err = c.attempt(ctx, func() error {
		var err error
		res, err = txn.Commit(client.WithReserve(c.spec.Session.Context()))
		return err
	})
	if err != nil {
		return View{}, false, err
	}
	n := len(c.spec.Keys)
	if res.Succeeded {
		c.begin(res.Revision)
	} else if err := c.adopt(res.Results[:n]); err != nil {
		return View{}, false, err
	}
	return View{Token: c.Token(), Revision: res.Revision, Results: res.Results[n:]}, res.Succeeded, nil
}

// CreateAlone is the cheapest Create, for a claim of one key: it puts that if there
// is no key at all with its prefix. If it has not, Create must follow, which finds
// out whether the key that is in the way is of an earlier attempt.
func (c *Claim) CreateAlone(ctx context.Context, prefix string) (created bool, err error) {
	k := c.spec.Keys[0]
	txn := c.spec.Client.Txn().
		If(client.Missing(prefix, client.Prefix())).
		Then(client.OpPut(k.Name, k.Value, client.WithLease(c.spec.Session.ID())))
	err = c.attempt(ctx, func() error {
		res, err := txn.Commit(client.WithReserve(c.spec.Session.Context()))
		created = err == nil && res.Succeeded
		if created {
			c.begin(res.Revision)
		}
		return err
	})
	return created, err
}

// attempt calls request, which may create the keys, until its outcome is known
// or ctx ends. A request without a response may be executed later, or have been:
// the slots remember it, so that a key that appears late is deleted.
func (c *Claim) attempt(ctx context.Context, request func() error) error {
	err := retry.Do(ctx, func() error {
		if ctx.Err() != nil {
			return retry.Why(ctx)
		}
		live := c.spec.Session.Err() == nil // otherwise the keys may be those of a holder that is stopping
		err := request()
		switch {
		case err == nil:
		case c.spec.Session.Err() != nil: // that has ended the request, possibly before it has ended the claim
			c.interrupted = c.interrupted || live
			c.lose(c.spec.Session.Err(), true)
		case errors.Is(err, client.ErrNoSpace):
			c.uncertain = true // etcd applies the write that crosses its quota, and then refuses it
		case errors.Is(err, client.ErrUncertain):
			c.uncertain = true
			c.turn.suspect()
		case errors.Is(err, client.ErrLeaseNotFound):
			c.spec.Session.Doubt() // so that the next claim has another
			c.lose(&client.SessionError{ID: c.spec.Session.ID(), Reason: client.ErrSessionRevoked}, true)
		}
		return err
	})
	return c.Explain(err)
}

// Explain replaces an error by the cause of the claim's end, if it has ended.
func (c *Claim) Explain(err error) error {
	if err != nil && c.ctx.Err() != nil {
		return context.Cause(c.ctx)
	}
	return err
}

// adopt takes the keys that exist as ours, as an earlier attempt has made them.
// Such an attempt has made all; if some are missing, they were deleted since.
func (c *Claim) adopt(own []client.OpResult) error {
	var token client.Revision
	for _, r := range own {
		for _, kv := range r.Get.KVs {
			if kv.Lease != c.spec.Session.ID() {
				return &ForeignError{Key: kv.Key, Recipe: layout.Unknown}
			}
			token = max(token, kv.CreateRevision)
		}
	}
	if token == 0 {
		return nil
	}
	c.begin(token)
	for _, r := range own {
		if len(r.Get.KVs) == 0 || r.Get.KVs[0].CreateRevision != token {
			c.lose(ErrDeleted, false)
			return context.Cause(c.ctx)
		}
	}
	return nil
}

// begin notes that the keys exist, and has them guarded.
func (c *Claim) begin(token client.Revision) {
	if c.Token() == 0 {
		c.watch = time.AfterFunc(waiterDelay, c.guard)
		c.token.Store(int64(token))
	}
}
