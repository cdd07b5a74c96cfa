package producer

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/portable"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// stageRemoval makes a relay's transaction remove the job that holds a unique key at the commit, and the key's dead letters.
func (e *Enqueuer) stageRemoval(tx *client.Tx, unique string) error {
	hash := store.Hash(unique)
	key := schema.UniqueKey(hash)
	s := stagedIn(tx, e.store)
	if s.changes(key) {
		return portable.ErrNextRound
	}
	if err := e.readQueue(tx.Context(), s, 0); err != nil {
		return err
	}
	s.removed[key] = true
	tx.Contends()
	tx.StageLate(schema.RemoveOps, func(ctx context.Context, round int) ([]client.Compare, []client.Op, error) {
		t, err := e.buildRemoval(ctx, s, hash, round)
		return store.Compares(t.If), store.Ops(t.Then), e.store.ExplainDenial(err)
	})
	return nil
}

// buildRemoval returns the conditions and operations of a removal, for one round of the commit.
func (e *Enqueuer) buildRemoval(ctx context.Context, s *staged, hash string, round int) (schema.Txn, error) {
	if err := e.readQueue(ctx, s, round); err != nil {
		return schema.Txn{}, err
	}
	lease, err := e.store.Leases.ForRound(ctx, store.CancelKept, round)
	if err != nil {
		return schema.Txn{}, err
	}
	holders, err := s.queue.HoldersToRemove(ctx, store.Verified, schema.Canceled, hash)
	if err != nil {
		return schema.Txn{}, err
	}
	// The removal needs no mark: the relay's receipt shows whether it was applied.
	return holders[0].Remove(s.queue.Mod, int64(lease), time.Now().UnixMilli(), nil), nil
}
