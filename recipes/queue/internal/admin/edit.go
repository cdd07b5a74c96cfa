package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/bulk"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file changes many jobs that no worker may hold: it reschedules them, or takes them out of their chunks.
//
// A batch has the items of one shard, and commits whole or not at all, because it shares the shard's token, the condition on
// the shard's journals and the counter of moves. A batch that conflicts waits for the next round, which reads it again. So a
// busy shard does not hold up the others.

// partBytes is about what a job needs besides its payload when it leaves its chunk.
const partBytes = 512

// edit is the change of some jobs of one item.
type edit struct {
	txn   schema.Txn // empty if the jobs are as wanted already
	moved int        // how many of them get another key
}

// combine returns one transaction for edits of different items.
func combine(edits ...edit) (all schema.Txn) {
	moved := 0
	for _, e := range edits {
		for _, c := range e.txn.If {
			if !slices.ContainsFunc(all.If, func(other schema.Compare) bool { return other.Key == c.Key && other.Field == c.Field }) {
				all.If = append(all.If, c)
			}
		}
		for _, op := range e.txn.Then {
			if !slices.ContainsFunc(all.Then, func(other schema.Op) bool { return other.Key == op.Key && other.Kind == op.Kind }) {
				all.Then = append(all.Then, op)
			}
		}
		moved += e.moved
	}
	return withOps(all, schema.Count(schema.MovedPrefix, moved))
}

// editor is one change of many jobs.
type editor struct {
	admin *Admin
	queue *store.Queue
	// wanted has the IDs of the jobs. Those that were changed are deleted from it.
	wanted map[string]bool
	// plan returns the edit of an item's wanted jobs, or an error if they are to be left as they are. journals is the revision
	// up to which the claims of their shard are known.
	plan func(jobs []Job, journals client.Revision) (edit, error)

	claims    knownClaims // of the current batch's shard
	conflicts []client.KV // the keys for the next round
}

// run changes the wanted jobs at some keys, which must be in ascending order, and returns how many.
func (e *editor) run(ctx context.Context, keys []client.KV) (int, error) {
	ctx = client.WithReserve(ctx)
	w := bulk.NewWriter(e.write)
	for len(keys) > 0 {
		if err := e.advance(ctx, w, keys); err != nil {
			return w.Done(), err
		}
		keys = e.conflicts
	}
	return w.Done(), nil
}

// advance repeats rounds until one has settled any of the keys. It gives up as a request for one job does.
func (e *editor) advance(ctx context.Context, w *bulk.Writer[client.KV], keys []client.KV) error {
	patience, cancel := retry.Bounded(ctx, e.admin.store.Client)
	defer cancel()
	for n := 0; ; n++ {
		if err := e.round(ctx, w, keys); err != nil {
			return err
		}
		if len(e.conflicts) < len(keys) {
			return nil
		}
		if !retry.Pause(patience, min(n, store.ContendedPauseMax)) {
			return fmt.Errorf("%w: %w", client.ErrConflict, retry.Why(patience))
		}
	}
}

func (e *editor) round(ctx context.Context, w *bulk.Writer[client.KV], keys []client.KV) error {
	e.conflicts = nil
	e.claims = knownClaims{}
	for kv, err := range e.admin.withValues(ctx, keys) {
		if err != nil {
			return err
		}
		if batch := w.Pending(); len(batch) > 0 && schema.ShardOf(batch[0].Key) != schema.ShardOf(kv.Key) {
			if err := w.Flush(ctx); err != nil {
				return err
			}
		}
		if err := w.Add(ctx, kv, e.cost(kv)); err != nil {
			return err
		}
	}
	return w.Flush(ctx)
}

// cost allows one operation for each job of a chunk, and two for the item and its parked journal.
func (e *editor) cost(kv client.KV) bulk.Cost {
	cost := bulk.Cost{Ops: 2, Bytes: len(kv.Value)}
	if schema.JobsIn(kv.Key) > 1 {
		parts := len(e.wantedIn(jobOf(kv, nil, 0)))
		cost.Ops += parts
		cost.Bytes += parts * partBytes
	}
	return cost
}

func (e *editor) wantedIn(item Job) []Job {
	return slices.DeleteFunc(item.jobs(), func(j Job) bool { return !e.wanted[j.Job] })
}

// write changes the wanted jobs of some items of one shard, or notes the conflict.
func (e *editor) write(ctx context.Context, items []client.KV) (int, error) {
	if err := e.claims.update(ctx, e.admin.store, schema.ShardOf(items[0].Key)); err != nil {
		return 0, err
	}
	now := time.Now().UnixMilli()
	var edits []edit
	var changed []Job
	for _, kv := range items {
		jobs := e.wantedIn(jobOf(kv, e.claims.byKey, now))
		if len(jobs) == 0 {
			continue
		}
		if planned, err := e.plan(jobs, e.claims.revision); err == nil {
			edits = append(edits, planned)
			changed = append(changed, jobs...)
		}
	}
	err := commitEdits(ctx, e.queue, edits...)
	if errors.Is(err, client.ErrConflict) {
		for _, kv := range items {
			e.conflicts = append(e.conflicts, client.KV{Key: kv.Key, CreateRevision: kv.CreateRevision})
		}
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	for _, j := range changed {
		delete(e.wanted, j.Job)
	}
	return len(changed), nil
}

// commitEdits makes all edits, or returns client.ErrConflict.
func commitEdits(ctx context.Context, q *store.Queue, edits ...edit) error {
	t := combine(edits...)
	if len(t.Then) == 0 {
		return nil
	}
	return q.Try(ctx, t)
}

// knownClaims has all claims of one shard up to a revision. It may also have claims that have ended. An edit that relies
// on one of those conflicts, because it compares that claim's journal.
type knownClaims struct {
	shard    int
	revision client.Revision // 0 before the first update
	byKey    map[string]*claim
}

// update reads the journals of a shard. If it has read them before, it reads only those that were written since.
func (s *knownClaims) update(ctx context.Context, st *store.Store, shard int) error {
	prefix := schema.JournalsOf(shard)
	if s.revision == 0 || s.shard != shard {
		began := st.Client.Seen()
		claims, err := readClaims(ctx, st.Latest(), prefix)
		if err != nil {
			return err
		}
		*s = knownClaims{shard: shard, revision: began, byKey: claims}
	}
	res, err := st.Client.Get(ctx, prefix, client.Prefix(), client.MinModRevision(s.revision+1))
	if err != nil {
		return err
	}
	written, err := claimsIn(func(yield func(client.KV, error) bool) {
		for _, kv := range res.KVs {
			if !yield(kv, nil) {
				return
			}
		}
	})
	if err != nil {
		return err
	}
	for key, c := range written {
		if known := s.byKey[key]; known == nil || known.Create <= c.Create { // an entry can outlive its item
			s.byKey[key] = c
		}
	}
	s.revision = res.Revision
	return nil
}
