package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

const (
	// NestedMax limits the transactions within one: servers count their operations together, up to 128.
	NestedMax = 50
	// oldMax limits the reshardings whose old shards are not empty yet.
	oldMax = 4
)

// createMarks creates the missing marks of a configuration's current shards, in transactions that txn starts. It returns
// the revision of the first, or zero if the conditions of one did not hold.
func (s *Store) createMarks(ctx context.Context, txn func() *client.Txn, conf *schema.Config) (began client.Revision, err error) {
	var ops []client.Op
	for n := conf.First; n < conf.First+conf.Shards; n++ {
		for lane := range conf.Lanes {
			key := schema.MarkKey(n, lane)
			ops = append(ops, client.OpTxn([]client.Compare{client.Missing(key)}, []client.Op{client.OpPut(key, []byte(schema.Bound(0)))}, nil))
		}
	}
	for some := range slices.Chunk(ops, NestedMax) {
		var res *client.TxnResult
		ctx, cancel := retry.Bounded(ctx, s.Client)
		err := retry.Do(ctx, func() (err error) {
			res, err = txn().Then(some...).Commit(ctx)
			return err
		})
		cancel()
		if err != nil || !res.Succeeded {
			return 0, retry.NotApplied(err) // marks have no effect until a configuration names their shards
		}
		if began == 0 {
			began = res.Revision
		}
	}
	return began, nil
}

// Reconfigure replaces the configuration, together with other operations. It returns client.ErrConflict if the
// configuration has changed, or if another condition does not hold.
func (q *Queue) Reconfigure(ctx context.Context, next schema.Config, also schema.Txn) (*Queue, error) {
	ctx, cancel := retry.Bounded(ctx, q.store.Client)
	defer cancel()
	value := next.Encode()
	also.If = append(also.If, schema.ModIs(schema.ConfigKey, q.Mod))
	also.Then = append(also.Then, schema.Put(schema.ConfigKey, value))
	also.Else = []schema.Op{schema.Get(schema.ConfigKey)}
	res, repeated, err := q.Commit(ctx, also)
	switch {
	case err != nil:
		return nil, err
	case res.Succeeded:
		return q.Updated(schema.KV{Value: value, Create: q.Created, Mod: res.Revision})
	}
	now, err := q.Updated(res.Results[0].First())
	switch {
	case err != nil && repeated: // an earlier attempt may have been executed before the queue was deleted
		return nil, fmt.Errorf("%w: %w", client.ErrUncertain, err)
	case err != nil, repeated && slices.Equal(now.Encode(), value):
		return now, err
	case repeated: // an earlier attempt was overwritten, or may arrive when the other conditions hold again
		return nil, fmt.Errorf("%w: %w", client.ErrUncertain, client.ErrConflict)
	}
	return nil, client.ErrConflict
}

// Reshard directs new jobs to the given number of new shards. It starts again if the configuration changes meanwhile,
// as it does when a worker forgets old shards.
func (s *Store) Reshard(ctx context.Context, shards int) error {
	const maxRounds = 8
	for round := 1; ; round++ {
		q, err := s.Load(ctx)
		if err != nil {
			return err
		}
		err = q.reshard(ctx, shards)
		overtaken := errors.Is(err, client.ErrConflict) && !errors.Is(err, client.ErrUncertain)
		if !overtaken || round == maxRounds {
			return err
		}
	}
}

func (q *Queue) reshard(ctx context.Context, shards int) error {
	q, err := q.ForgetShards(ctx)
	if err != nil {
		return retry.NotApplied(err)
	}
	next := q.Config
	next.Old = append(slices.Clip(q.Old), schema.Span{First: q.First, Shards: q.Shards})
	next.First, next.Shards = q.First+q.Shards, shards
	if next.First+shards > schema.ShardNumbers {
		next.First = 0 // numbers are used again
	}
	overlaps := func(s schema.Span) bool { return next.First < s.First+s.Shards && s.First < next.First+shards }
	if len(next.Old) > oldMax || slices.ContainsFunc(next.Old, overlaps) {
		return fmt.Errorf("%w: earlier shards still have jobs; let workers drain them first", ErrMismatch)
	}
	_, err = q.store.createMarks(ctx, q.Txn, &next)
	if err != nil {
		return err
	}
	// Without its token, a worker whose watch is behind claims nothing until it knows that the shard is old.
	release := schema.Op{Kind: schema.OpDelete, Key: schema.TokenKey(q.First), End: schema.TokenKey(q.First+q.Shards-1) + "\x00"}
	_, err = q.Reconfigure(ctx, next, schema.Txn{Then: []schema.Op{release}})
	return err
}

// inUse reports whether a span has an item, or a live worker's claim of a group's job. The handler of such a job can run
// after the item is gone, and the group's later jobs wait for it only while the configuration has the span.
func (q *Queue) inUse(ctx context.Context, s schema.Span) (bool, error) {
	c, last := q.store.Client, s.First+s.Shards-1
	items, err := c.Get(ctx, schema.ItemsOf(s.First), client.Range(keyrange.PrefixEnd(schema.ItemsOf(last))), client.Limit(1), client.KeysOnly())
	if err != nil {
		return false, err
	}
	if len(items.KVs) > 0 {
		return true, nil
	}
	journals, err := c.Get(ctx, schema.JournalsOf(s.First), client.Range(keyrange.PrefixEnd(schema.JournalsOf(last))))
	if err != nil {
		return false, err
	}
	for _, kv := range journals.KVs {
		if len(schema.ClaimedGroups(KV(kv))) == 0 {
			continue
		}
		worker, err := c.Get(ctx, schema.WorkerKey(workerOf(kv)), client.KeysOnly())
		if err != nil {
			return false, err
		}
		if len(worker.KVs) > 0 {
			return true, nil
		}
	}
	return false, nil
}

// ForgetShards removes the old shards that are no longer in use from the configuration, and returns the queue after that. No
// producer adds to an old shard. It returns client.ErrConflict if the configuration has changed.
func (q *Queue) ForgetShards(ctx context.Context) (*Queue, error) {
	next := q.Config
	next.Old = nil
	var t schema.Txn
	for _, s := range q.Old {
		inUse, err := q.inUse(ctx, s)
		if err != nil {
			return nil, err
		}
		if inUse {
			next.Old = append(next.Old, s)
			continue
		}
		end := s.First + s.Shards - 1
		items := schema.Compare{Key: schema.ItemsOf(s.First), End: keyrange.PrefixEnd(schema.ItemsOf(end))}
		t.If = append(t.If, items) // no key of the range has a create revision
		marks := schema.Op{Kind: schema.OpDelete, Key: schema.MarkKey(s.First, 0), End: schema.MarkKey(end, LanesMax)}
		if q.HasTenants() { // a shard's buckets follow its marks
			marks.End = keyrange.PrefixEnd(schema.BucketsOf(end))
		}
		offers := schema.Op{Kind: schema.OpDelete, Key: schema.OfferKey(s.First), End: schema.OfferKey(end) + "\x00"}
		t.Then = append(t.Then, marks, offers)
	}
	if len(next.Old) == len(q.Old) {
		return q, nil
	}
	q, err := q.Reconfigure(ctx, next, t)
	if err != nil {
		return nil, err
	}
	return q, q.DeleteOrphans(ctx)
}

// DeleteOrphans deletes the journals and tokens that dead workers have left in shards outside the configuration, which no
// worker adopts. It returns client.ErrConflict if the configuration has changed, because such a shard may then be in use.
//
// Live workers delete their own: one whose response was lost reads its journal to learn that its job has ended. So the
// keys of a dead worker whose lease has not expired are left to a later call.
func (q *Queue) DeleteOrphans(ctx context.Context) error {
	var reads []client.Op
	for _, s := range q.Unused() {
		last := s.First + s.Shards - 1
		reads = append(reads,
			client.OpGet(schema.JournalsOf(s.First), client.Range(keyrange.PrefixEnd(schema.JournalsOf(last))), client.KeysOnly()),
			client.OpGet(schema.TokenKey(s.First), client.Range(schema.TokenKey(last)+"\x00")))
	}
	res, err := q.writeIfCurrent(ctx, reads)
	if err != nil {
		return err
	}
	var ops []client.Op
	for _, read := range res.Results {
		for _, kv := range read.Get.KVs {
			orphaned := []client.Compare{client.Missing(schema.WorkerKey(workerOf(kv))), client.ModRevision(kv.Key).Equal(kv.ModRevision)}
			ops = append(ops, client.OpTxn(orphaned, []client.Op{client.OpDelete(kv.Key)}, nil))
		}
	}
	for some := range slices.Chunk(ops, NestedMax) {
		if _, err := q.writeIfCurrent(ctx, some); err != nil {
			return err
		}
	}
	return nil
}

// workerOf returns the worker that a journal or a token belongs to.
func workerOf(kv client.KV) string {
	if strings.HasPrefix(kv.Key, schema.TokenPrefix) {
		return schema.ParseToken(KV(kv)).Worker
	}
	return schema.Record(kv.Key)
}

// writeIfCurrent executes operations once. It returns client.ErrConflict if the configuration has changed.
func (q *Queue) writeIfCurrent(ctx context.Context, ops []client.Op) (*client.TxnResult, error) {
	current := client.ModRevision(schema.ConfigKey).Equal(client.Revision(q.Mod))
	res, err := q.Txn().If(current).Then(ops...).Commit(ctx)
	if err == nil && !res.Succeeded {
		return nil, client.ErrConflict
	}
	return res, err
}
