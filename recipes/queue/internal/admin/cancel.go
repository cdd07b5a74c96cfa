package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// Cancel removes a job or a dead letter. The transaction that removes a job also adds it to the queue's record, if there is one.
func (a *Admin) Cancel(ctx context.Context, id string) error {
	c := cancellation{admin: a, id: id}
	err := a.change(ctx, id, c.try)
	switch {
	case !c.signaled || err == nil:
		return err
	case errors.Is(err, store.ErrNotFound):
		return c.confirm(ctx)
	}
	return fmt.Errorf("%w: %w", client.ErrUncertain, err)
}

// cancellation is one call of Cancel.
type cancellation struct {
	admin    *Admin
	id       string
	keep     *schema.Keep // nil until it is read
	signaled bool         // the worker that holds the job's chunk was told to drop the job
}

// try removes the job if that is still as it was read. Otherwise it returns client.ErrConflict.
func (c *cancellation) try(ctx context.Context, q *store.Queue, j Job, journals client.Revision) error {
	if j.State == Dead || j.Chunk > 0 { // a letter was its own record, and a whole chunk goes as in Purge
		return c.removeItem(ctx, q, j)
	}
	if err := c.readKeep(ctx); err != nil {
		return err
	}
	switch {
	case j.chunk == nil:
		j.page = c.page(ctx, j)
		return c.removeItem(ctx, q, j)
	case !j.isHeld():
		return q.Try(ctx, withOps(leaveChunk([]Job{j}, journals), c.partRemains(ctx, j)))
	}
	return c.removeClaimedPart(ctx, q, j)
}

func (c *cancellation) readKeep(ctx context.Context) error {
	if c.keep != nil {
		return nil
	}
	keep, err := c.admin.readKeep(ctx)
	if err == nil {
		c.keep = &keep
	}
	return err
}

// page returns the put that records the job, or none.
func (c *cancellation) page(ctx context.Context, j Job) []schema.Op {
	j.Job = c.id // a damaged item lacks it
	return c.admin.store.RecordRemoval(ctx, *c.keep, j.Item, schema.Canceled)
}

// removeItem removes an item or a dead letter, and notifies its worker.
func (c *cancellation) removeItem(ctx context.Context, q *store.Queue, j Job) error {
	n, err := c.admin.remove(ctx, q, []Job{j}, true)
	if err == nil && n == 0 {
		return client.ErrConflict
	}
	return err
}

// partRemains returns what else the transaction does that takes a job out of its chunk.
func (c *cancellation) partRemains(ctx context.Context, j Job) []schema.Op {
	return append(c.page(ctx, j), schema.Delete(schema.ProgressKey(j.Job)))
}

// removeClaimedPart removes a job whose chunk is in a worker's journal. A live worker drops and records the job itself, so
// the error is client.ErrConflict until it has.
func (c *cancellation) removeClaimedPart(ctx context.Context, q *store.Queue, j Job) error {
	drops, err := c.admin.dropsCanceledParts(ctx, schema.Record(j.claim.journal))
	switch {
	case err != nil:
		return err
	case !drops:
		remains := c.partRemains(ctx, j)
		return c.admin.withCancelLease(ctx, func(lease client.LeaseID) error {
			return q.Try(ctx, withOps(splitChunk(j, lease), remains))
		})
	case c.signaled:
		return client.ErrConflict
	}
	return c.admin.withCancelLease(ctx, func(lease client.LeaseID) error { return c.signalPart(ctx, q, j, lease) })
}

// signalPart asks a worker to drop a job from its chunk. The journal is read with the signal, not compared, because a busy
// worker rewrites it all the time.
func (c *cancellation) signalPart(ctx context.Context, q *store.Queue, j Job, lease client.LeaseID) error {
	res, err := q.Write(ctx, client.OpPut(schema.CancelKey(j.Job), nil, client.WithLease(lease)), client.OpGet(j.claim.journal))
	if err != nil {
		return err
	}
	hasJob := func(e schema.Entry) bool { return e.Key == j.Key && !e.Done.Has(j.part) }
	for _, kv := range res.Results[1].Get.KVs {
		entries, _ := schema.DecodeJournal(kv.Value) // the next read reports corruption
		c.signaled = slices.ContainsFunc(entries, hasJob)
	}
	return client.ErrConflict
}

// confirm is for a job that has left its chunk after the signal. Its worker may have been writing another end already, which
// only the record shows. The job was then not canceled.
func (c *cancellation) confirm(ctx context.Context) error {
	if !c.keep.On() {
		return nil
	}
	j, err := c.admin.Describe(ctx, c.id)
	switch {
	case errors.Is(err, store.ErrNotFound):
		return nil
	case err != nil:
		return fmt.Errorf("%w: %w", client.ErrUncertain, err)
	case j.State != schema.Canceled:
		return store.ErrNotFound
	}
	return nil
}

func withOps(t schema.Txn, ops []schema.Op) schema.Txn {
	t.Then = append(t.Then, ops...)
	return t
}
