package store

import (
	"context"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// DeleteStalePointers deletes the pointers whose dead letters were trimmed, or removed by an earlier release.
func (s *Store) DeleteStalePointers(ctx context.Context) error {
	stale := make(map[string]string) // by the key of the letter
	for kv, err := range s.Latest().Keys(ctx, Below(schema.PointerPrefix)) {
		if err != nil {
			return err
		}
		stale[schema.DeadKey(schema.Record(kv.Key))] = kv.Key
	}
	if len(stale) == 0 {
		return nil
	}
	for kv, err := range s.Latest().Keys(ctx, Below(schema.DeadPrefix)) {
		if err != nil {
			return err
		}
		delete(stale, kv.Key)
	}
	var ops []client.Op
	for letter, pointer := range stale {
		ops = append(ops, client.OpTxn([]client.Compare{client.Missing(letter)}, []client.Op{client.OpDelete(pointer)}, nil))
	}
	for some := range slices.Chunk(ops, NestedMax) {
		if _, err := s.Client.Txn().Then(some...).Commit(ctx); err != nil {
			return err
		}
	}
	return nil
}
