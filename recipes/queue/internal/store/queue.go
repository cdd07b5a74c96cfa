package store

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/recipes/internal/leasepool"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// ContendedPauseMax is the last step of retry.Pause for a write that keeps losing to others. A longer pause would leave
// the job to newer calls.
const ContendedPauseMax = 3

// Queue is one incarnation of a queue, with its configuration at one revision. It is immutable.
type Queue struct {
	schema.Config
	Epoch   uint64 // of the client
	Created int64  // create revision of the configuration

	store *Store
}

// Same reports whether other is the same incarnation, whatever its configuration.
func (q *Queue) Same(other *Queue) bool { return q.Epoch == other.Epoch && q.Created == other.Created }

// Covers reports whether q is as recent as other.
func (q *Queue) Covers(other *Queue) bool {
	return q.Epoch > other.Epoch || q.Epoch == other.Epoch && q.Mod >= other.Mod
}

// Windows returns the leases of the unique keys that have a window.
func (q *Queue) Windows() leasepool.Windows {
	return leasepool.Windows{Client: q.store.Client, Prefix: schema.WindowPrefix, Created: client.Revision(q.Created)}
}

// Updated returns the queue after a watch event of its configuration, or ErrNoQueue if the incarnation is gone.
func (q *Queue) Updated(kv schema.KV) (*Queue, error) {
	if kv.Create != q.Created {
		return nil, ErrNoQueue
	}
	return q.store.observe(q.Epoch, kv)
}

// Reload reads the configuration again. It returns ErrNoQueue or client.ErrClusterChanged if the incarnation is gone.
func (q *Queue) Reload(ctx context.Context) (*Queue, error) {
	now, err := q.store.Load(ctx)
	switch {
	case q.store.Client.Epoch() != q.Epoch:
		return nil, client.ErrClusterChanged
	case err == nil && !q.Same(now):
		return nil, ErrNoQueue
	}
	return now, err
}

// Txn starts a transaction that succeeds only in this incarnation. More conditions can be added.
func (q *Queue) Txn() *client.Txn {
	return q.store.Client.Txn().InEpoch(q.Epoch).If(client.CreateRevision(schema.ConfigKey).Equal(client.Revision(q.Created)))
}

// Write executes operations in this incarnation, once. It returns ErrNoQueue or client.ErrClusterChanged if that is gone.
func (q *Queue) Write(ctx context.Context, ops ...client.Op) (*client.TxnResult, error) {
	res, err := q.Txn().Then(ops...).Commit(ctx)
	if err == nil && !res.Succeeded {
		return nil, ErrNoQueue
	}
	return res, err
}

// Commit is Do, repeated while it gets no response and until ctx ends; see [retry.Do]. repeated reports that an attempt
// without a response may have been executed. If so, an error matches client.ErrUncertain.
func (q *Queue) Commit(ctx context.Context, t schema.Txn) (res *schema.Response, repeated bool, err error) {
	err = retry.Do(ctx, func() (err error) {
		res, err = q.doOrOmit(ctx, t)
		repeated = repeated || errors.Is(err, client.ErrUncertain)
		return err
	})
	return res, repeated, err
}

// Try is Do for a transaction whose reads are of no interest. It returns client.ErrConflict if a condition did not hold.
func (q *Queue) Try(ctx context.Context, t schema.Txn) error {
	res, err := q.doOrOmit(ctx, t)
	if err == nil && !res.Succeeded {
		return client.ErrConflict
	}
	return err
}

// Do executes a transaction once, in the queue's epoch.
func (q *Queue) Do(ctx context.Context, t schema.Txn) (*schema.Response, error) {
	res, err := q.execute(ctx, t.If, t.Then)
	if err == nil {
		err = q.readElse(ctx, &t, res)
	}
	if err != nil {
		return nil, err
	}
	return res, nil
}

func (q *Queue) execute(ctx context.Context, conditions []schema.Compare, ops []schema.Op) (*schema.Response, error) {
	res, err := q.store.Client.Txn().InEpoch(q.Epoch).If(Compares(conditions)...).Then(Ops(ops)...).Commit(ctx)
	if err != nil {
		return nil, err
	}
	return responseOf(res, res.Revision), nil
}

// readElse executes the Else of each transaction, nested ones included, whose conditions did not hold. If that gets no
// response, the outcome of the whole is uncertain, and it must be sent again.
func (q *Queue) readElse(ctx context.Context, t *schema.Txn, res *schema.Response) error {
	if res.Succeeded {
		for i, op := range t.Then {
			if op.Txn == nil {
				continue
			}
			if err := q.readElse(ctx, op.Txn, res.Results[i].Txn); err != nil {
				return err
			}
		}
		return nil
	}
	if len(t.Else) == 0 {
		return nil
	}
	read, err := q.execute(ctx, nil, t.Else)
	switch {
	case err == nil:
		res.Revision, res.Results = read.Revision, read.Results
	case errclass.Outage.Has(err), ctx.Err() != nil:
		return fmt.Errorf("%w: %w", client.ErrUncertain, err)
	}
	return err
}
