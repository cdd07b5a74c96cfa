package producer

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/combined"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file decides the outcome of a combined request before one of its jobs is enqueued again (invariant 13).

var (
	// errUnsettled means that the caller's key or the queue has changed during an attempt to settle.
	errUnsettled = errors.New("the combined request is not settled")
	// errRecreated means that a job was not written, because its request was settled in an earlier incarnation of the queue.
	errRecreated = errors.New("the queue was created again")
)

// settle returns ErrDuplicate if the job's request has added it. Otherwise the request never will, in the returned
// incarnation of the queue. settle adds no job, so its errors never match client.ErrUncertain.
func (e *Enqueuer) settle(ctx context.Context, job combined.Job) (q *store.Queue, err error) {
	again := func(err error) bool {
		return errors.Is(err, errUnsettled) || errors.Is(err, client.ErrClusterChanged) || errors.Is(err, client.ErrLeaseNotFound)
	}
	var added []string
	err = retry.While(ctx, again, func() (err error) {
		q, err = e.store.Current(ctx)
		if err != nil {
			return err
		}
		added, err = e.outcome(ctx, q, job.Request)
		return err
	})
	if err != nil {
		return nil, retry.NotApplied(err)
	}
	if job.Index < uint64(len(added)) {
		return nil, e.duplicate([]string{added[job.Index]})
	}
	return q, nil
}

// outcome returns the IDs that a request has added. If it has no outcome yet, it becomes void.
func (e *Enqueuer) outcome(ctx context.Context, q *store.Queue, r combined.Request) ([]string, error) {
	key := callerKey(r)
	res, _, err := q.Commit(ctx, schema.Txn{Then: []schema.Op{schema.Get(schema.ConfigKey), schema.Get(key)}})
	if err != nil {
		return nil, err
	}
	if res.Results[0].First().Create != q.Created {
		_, err = e.store.Ensure(ctx)
		return nil, cmp.Or(err, errUnsettled)
	}
	kv := res.Results[1].First()
	caller, ok := schema.DecodeCaller(kv)
	switch {
	case !ok:
		return nil, fmt.Errorf("%w: unsupported value %.64q of the key %s", store.ErrMismatch, kv.Value, key)
	case r.Number < caller.Applied:
		return nil, fmt.Errorf("%w: the outcome of request %d is unknown, because request %d of its caller has replaced it",
			combined.ErrOutOfTurn, r.Number, caller.Applied)
	case r.Number == caller.Applied:
		return caller.Jobs, nil
	case r.Number <= caller.Closed:
		return nil, nil
	}
	caller.Closed = r.Number
	return nil, e.writeCaller(ctx, q, key, kv.Mod, caller)
}

// writeCaller writes a caller's key if it still has the mod revision. The write is admitted like a job: a producer that a
// full store refuses must not go on filling it with void requests.
func (e *Enqueuer) writeCaller(ctx context.Context, q *store.Queue, key string, mod int64, caller schema.Caller) error {
	value := caller.Encode()
	if err := e.space.Admit(ctx, len(value)+schema.JobOverhead); err != nil {
		return err
	}
	lease, err := e.store.Leases.Get(ctx, combined.Window)
	if err != nil {
		return err
	}
	res, _, err := q.Commit(ctx, schema.Txn{
		If:   []schema.Compare{schema.CreateIs(schema.ConfigKey, q.Created), schema.ModIs(key, mod)},
		Then: []schema.Op{{Kind: schema.OpPut, Key: key, Value: value, Lease: int64(lease)}},
	})
	if err == nil && !res.Succeeded {
		return errUnsettled
	}
	return err
}
