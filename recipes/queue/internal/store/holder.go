package store

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/fnv"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file finds a job by its unique key.

// Hash shortens a unique key of any length. That of an empty key is empty.
func Hash(key string) string {
	if key == "" {
		return ""
	}
	h := fnv.New128a()
	_, _ = h.Write([]byte(key))
	return hex.EncodeToString(h.Sum(nil))
}

// Holders reads unique keys and finds the items of their jobs, all at one revision. A write that relies on the result must
// compare the configuration of q, which has determined where to search.
func (q *Queue) Holders(ctx context.Context, hashes ...string) (holders []schema.Holder, err error) {
	again := func(err error) bool { return errors.Is(err, client.ErrCompacted) || retry.Unreached(err) }
	err = retry.While(ctx, again, func() (err error) {
		holders, err = q.readHolders(ctx, hashes)
		return err
	})
	return holders, err
}

// readHolders takes two requests, unless it must search for a delayed job that no fence leads to.
func (q *Queue) readHolders(ctx context.Context, hashes []string) ([]schema.Holder, error) {
	var gets []schema.Op
	for _, hash := range hashes {
		gets = append(gets, schema.Get(schema.UniqueKey(hash)), schema.Get(schema.FenceKey(hash)))
	}
	res, err := q.Do(ctx, schema.Txn{Then: gets})
	if err != nil {
		return nil, err
	}
	holders := make([]schema.Holder, len(hashes))
	var guesses []string
	for i, hash := range hashes {
		holders[i] = schema.Holder{Hash: hash, Revision: res.Revision, Key: res.Results[2*i].First()}
		fence := res.Results[2*i+1].First()
		guesses = append(guesses, likelyKeys(holders[i].Job(), schema.FencedDue(fence.Value))...)
	}
	r := q.store.Snapshot()
	r.Revision = client.Revision(res.Revision)
	found, err := r.itemsByRecord(ctx, guesses)
	if err != nil {
		return nil, err
	}
	for i, h := range holders {
		shard, _, record, ok := schema.ParseJobID(h.Job())
		if !ok {
			continue
		}
		item, known := found[record]
		if !known {
			item, err = q.searchDelayed(ctx, r, shard, record, client.Revision(h.Key.Mod))
		}
		if err != nil && !errors.Is(err, ErrNotFound) {
			return nil, err
		}
		holders[i].Item = KV(item)
	}
	return holders, nil
}

// likelyKeys returns the keys that a job has if it has never moved: in its lane, or at the due time unless that is 0.
func likelyKeys(job string, due int64) []string {
	shard, lane, record, ok := schema.ParseJobID(job)
	if !ok {
		return nil
	}
	keys := []string{schema.ItemKey(shard, lane, record)}
	if due > 0 {
		keys = append(keys, schema.DueKey(shard, due, record))
	}
	return keys
}

// itemsByRecord reads items without their values, in one request. It returns those that exist, by their records.
func (r *Reader) itemsByRecord(ctx context.Context, keys []string) (map[string]client.KV, error) {
	items := make(map[string]client.KV)
	if len(keys) == 0 {
		return items, nil
	}
	gets := make([]client.Op, len(keys))
	for i, key := range keys {
		gets[i] = client.OpGet(key, client.KeysOnly(), client.AtRevision(r.Revision))
	}
	res, err := r.client.Txn().Then(gets...).Commit(ctx)
	if err != nil {
		return nil, err
	}
	for _, result := range res.Results {
		for _, kv := range result.Get.KVs {
			items[schema.Record(kv.Key)] = kv
		}
	}
	return items, nil
}

// searchDelayed returns the item of a job whose due time is unknown, without its value, or ErrNotFound. shard is that of
// the job's ID, and enqueued is the revision at which the job took its unique key.
func (q *Queue) searchDelayed(ctx context.Context, r *Reader, shard int, record string, enqueued client.Revision) (client.KV, error) {
	// The server selects an item that has never moved by its revision, so the other keys are not transferred.
	unmoved, err := r.read(ctx, Below(schema.DueOf(shard)),
		client.KeysOnly(), client.MinCreateRevision(enqueued), client.MaxCreateRevision(enqueued))
	if err != nil {
		return client.KV{}, err
	}
	for _, kv := range unmoved.KVs {
		if schema.Record(kv.Key) == record {
			return kv, nil
		}
	}
	shards := []int{shard}
	if !q.Current(shard) { // after a Reshard, a job that was redriven or staged can be in another shard
		shards = q.All()
	}
	return r.FindDue(ctx, shards, record)
}

// FindDue lists the jobs that were delayed or retried, until it finds a record. It returns that item without its value,
// or ErrNotFound.
func (r *Reader) FindDue(ctx context.Context, shards []int, record string) (client.KV, error) {
	for _, n := range shards {
		for kv, err := range r.Keys(ctx, Below(schema.DueOf(n))) {
			if err != nil || schema.Record(kv.Key) == record {
				return kv, err
			}
		}
	}
	return client.KV{}, ErrNotFound
}

// ExplainDenial adds the permissions for removing a job by its unique key to a client.ErrPermissionDenied.
func (s *Store) ExplainDenial(err error) error {
	if !errors.Is(err, client.ErrPermissionDenied) {
		return err
	}
	var prefixes []string
	for _, prefix := range []string{schema.ItemPrefix, schema.ManagePrefix, schema.ProducerKey(""), schema.UniqueKey("")} {
		prefixes = append(prefixes, s.Client.Prefix()+prefix)
	}
	return fmt.Errorf("replacing or removing a job needs readwrite on the prefixes %q: %w", prefixes, err)
}
