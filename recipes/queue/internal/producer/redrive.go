package producer

import (
	"context"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// Redrive moves a dead letter back into the queue, and reports whether it has. It deletes a void letter instead. It needs no
// space in the store.
func (e *Enqueuer) Redrive(ctx context.Context, q *store.Queue, letter schema.KV) (moved bool, err error) {
	ctx, cancel := retry.Bounded(client.WithReserve(ctx), e.store.Client)
	defer cancel()
	release, err := e.reserve(ctx, 1, false, nil)
	if err != nil {
		return false, err
	}
	defer release()
	for {
		t, err := schema.Redrive(letter, &q.Config, time.Now().UnixMilli())
		if err != nil {
			return false, err
		}
		res, repeated, err := q.Commit(ctx, t)
		if err != nil || res.Succeeded {
			return err == nil, err
		}
		refusal := schema.RefusalOfRedrive(res)
		q, err = q.Updated(refusal.Config)
		switch {
		case err != nil:
		case refusal.Letter.Create != letter.Create:
			return repeated, nil
		case refusal.Void:
			return false, e.deleteVoid(ctx, q, letter)
		case refusal.Key.Key != "":
			err = e.refuseUnlessOver(ctx, q, refusal.Key)
		}
		if err != nil && repeated {
			return false, fmt.Errorf("%w: %w", client.ErrUncertain, err)
		}
		if err != nil {
			return false, err
		}
	}
}

// refuseUnlessOver returns ErrDuplicate for a unique key that is taken, or frees the key if its window is over.
func (e *Enqueuer) refuseUnlessOver(ctx context.Context, q *store.Queue, key schema.KV) error {
	freed, err := q.Windows().Expire(ctx, client.LeaseID(key.Lease))
	if err != nil || freed {
		return err
	}
	return e.duplicate([]string{string(key.Value)})
}

// deleteVoid deletes a dead letter whose unique key was replaced or canceled.
func (e *Enqueuer) deleteVoid(ctx context.Context, q *store.Queue, letter schema.KV) error {
	job := schema.Record(letter.Key)
	_, _, err := q.Commit(ctx, schema.Txn{
		If:   []schema.Compare{schema.CreateIs(letter.Key, letter.Create)},
		Then: []schema.Op{schema.Delete(letter.Key), schema.Delete(schema.ProgressKey(job))},
	})
	if err == nil {
		e.store.Log.Info("deleted a dead letter instead of redriving it, because its unique key was replaced or canceled", "job", job)
	}
	return err
}
