package store

import (
	"context"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file reads the pointers from unique keys to dead letters, and deletes those that have outlived their letters.

// getPointers reads the pointers to the letters that a replacement or a removal deletes.
func getPointers(hash string) schema.Op {
	get := schema.GetAll(schema.PointersOf(hash))
	get.Limit = schema.LettersMax
	return get
}

// lettersOf returns the IDs in the result of getPointers.
func lettersOf(pointers schema.Result) (jobs []string) {
	for _, pointer := range pointers.KVs {
		jobs = append(jobs, schema.Record(pointer.Key))
	}
	return jobs
}

// Letters returns the IDs of up to schema.LettersMax dead letters of a unique key.
func (q *Queue) Letters(ctx context.Context, hash string) ([]string, error) {
	res, err := q.Do(ctx, schema.Txn{Then: []schema.Op{getPointers(hash)}})
	if err != nil {
		return nil, err
	}
	return lettersOf(res.Results[0]), nil
}

// deleteStalePointers deletes the pointers whose dead letters are gone. Trimming leaves those, because it reads only the
// letters' keys, and so does a process that knows no pointers.
func (s *Store) deleteStalePointers(ctx context.Context) error {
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
		stillGone := []client.Compare{client.Missing(letter)} // a job that was redriven may die again
		ops = append(ops, client.OpTxn(stillGone, []client.Op{client.OpDelete(pointer)}, nil))
	}
	for some := range slices.Chunk(ops, NestedMax) {
		if _, err := s.Client.Txn().Then(some...).Commit(ctx); err != nil {
			return err
		}
	}
	return nil
}
