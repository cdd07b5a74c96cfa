package leasedkey

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// View is the result of a claim's reads at one revision.
type View struct {
	Token    client.Revision // the claim's
	Revision client.Revision
	Results  []client.OpResult // of the reads given to Confirm, or of the entry's operations
}

// Confirm checks that the keys still have the claim's token and lease, and executes the reads in the same transaction.
// If they do not, the claim is lost.
//
// If seen is not zero, it is the revision of an event that came after the keys were created, and the read is
// serializable: any state at or after seen will do. The acquiring call was in progress at that revision, so it may take
// effect there. Older keys that were gone then are still gone, and the claim's own keys could be deleted just after a
// linearizable read too. The member that sent the event has applied it, so it can respond without asking the leader.
func (c *Claim) Confirm(ctx context.Context, seen client.Revision, reads []client.Op) (View, error) {
	conditions := c.Guard()
	var gets []client.Op
	for _, k := range c.spec.Keys {
		conditions = append(conditions, client.Lease(k.Name).Equal(c.spec.Session.ID()))
		gets = append(gets, client.OpGet(k.Name))
	}
	for {
		txn := c.spec.Client.Txn().If(conditions...).Then(reads...).Else(gets...)
		if seen > 0 {
			txn.Serializable()
		}
		res, err := txn.Commit(ctx)
		switch {
		case err != nil:
			return View{}, err
		case res.Revision < seen: // of another member, which lags
			seen = 0
		case res.Succeeded:
			return View{Token: c.Token(), Revision: res.Revision, Results: res.Results}, nil
		default:
			gone, reason := c.reason(res.Results)
			c.lose(reason, gone)
			return View{}, context.Cause(c.ctx)
		}
	}
}

// reason returns whether all keys are gone, and why the claim is lost, given the current values of its keys.
func (c *Claim) reason(own []client.OpResult) (gone bool, reason error) {
	left := 0
	for _, r := range own {
		if len(r.Get.KVs) > 0 && r.Get.KVs[0].CreateRevision == c.Token() {
			left++
		}
	}
	if left == len(own) {
		return false, ErrDetached
	}
	return left == 0, ErrDeleted
}

// Get repeats a read until it gets a response or ctx ends.
func (c *Claim) Get(ctx context.Context, key string, opts ...client.GetOption) (res *client.GetResult, err error) {
	err = retry.Do(ctx, func() error {
		res, err = c.spec.Client.Get(ctx, key, opts...)
		return err
	})
	return res, c.Explain(err)
}
