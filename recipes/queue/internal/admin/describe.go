package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file reads one job for a user: with its progress, and also after it has finished.

// Describe returns a job, a dead letter, or a finished job that is kept. Otherwise the error is store.ErrNotFound.
func (a *Admin) Describe(ctx context.Context, id string) (Job, error) {
	s, err := a.describe(ctx, id)
	return s.Job, err
}

// sighting is a job as it was read.
type sighting struct {
	Job
	epoch    uint64          // of the client, before the reads
	revision client.Revision // at which its item and its claim were read
	moved    bool            // its item was gone by the last read
}

// describe reads a job again if it has moved or left the queue between the reads. If that keeps happening, it returns a
// state that the job has had during the call.
func (a *Admin) describe(ctx context.Context, id string) (sighting, error) {
	for n := 1; ; n++ {
		s, err := a.sight(ctx, a.store.Snapshot(), id, 0)
		again := s.moved || errors.Is(err, client.ErrCompacted)
		if !again || n == findAttempts {
			return s, err
		}
	}
}

// sight searches for a job in a snapshot. Then it makes one more request, at a revision or with 0 at the present, for the
// job's progress and for what is kept after its end. An end writes that in the transaction that takes the job out of
// the queue, so a job that ends meanwhile is found by one of the two steps.
func (a *Admin) sight(ctx context.Context, r *store.Reader, id string, rev client.Revision) (sighting, error) {
	epoch := a.store.Client.Epoch()
	j, findErr := a.readJob(ctx, id, r, r)
	_, _, _, valid := schema.ParseJobID(id)
	if !valid || findErr != nil && !errors.Is(findErr, store.ErrNotFound) {
		return sighting{}, findErr
	}
	at := client.AtRevision(rev)
	txn := a.store.Client.Txn().Then(getPages(id, at), client.OpGet(schema.ResultKey(id), at))
	if findErr == nil {
		txn.Then(client.OpGet(schema.ProgressKey(id), at), client.OpGet(j.Key, client.KeysOnly(), at))
	}
	res, err := txn.Commit(ctx)
	if err != nil {
		return sighting{}, err
	}
	pages, result := res.Results[0], res.Results[1]
	if finished, ok := finishedIn(id, pages.Get.KVs, firstOf(result.Get).Value); ok {
		return sighting{Job: finished}, nil
	}
	if findErr != nil {
		return sighting{}, findErr
	}
	progress, item := res.Results[2], res.Results[3]
	j.Progress = firstOf(progress.Get).Value
	if err := setStarted(ctx, a.store.Latest(), &j, make(map[string]map[string]int64)); err != nil {
		return sighting{}, err
	}
	moved := int64(firstOf(item.Get).CreateRevision) != j.Create
	return sighting{Job: j, epoch: epoch, revision: r.Revision, moved: moved}, nil
}

// firstOf returns the first key of a read, or the zero KV.
func firstOf(res *client.GetResult) client.KV {
	if len(res.KVs) == 0 {
		return client.KV{}
	}
	return res.KVs[0]
}

// DescribeUnique is Describe for the job that holds a unique key, or else for the key's last dead letter. It reads at one
// revision, so it returns a finished job only if that job's window holds the key.
func (a *Admin) DescribeUnique(ctx context.Context, key string) (Job, error) {
	if key == "" {
		return Job{}, fmt.Errorf("%w: the unique key is empty", store.ErrOption)
	}
	for n := 1; ; n++ {
		var s sighting
		r := a.store.Snapshot()
		id, err := jobOfKey(ctx, r, store.Hash(key))
		if err == nil {
			s, err = a.sight(ctx, r, id, r.Revision)
		}
		if !errors.Is(err, client.ErrCompacted) || n == findAttempts {
			return s.Job, err
		}
	}
}

// jobOfKey returns the ID of the job that holds a unique key, or else of its last dead letter, or store.ErrNotFound.
func jobOfKey(ctx context.Context, r *store.Reader, hash string) (string, error) {
	holder, err := r.Get(ctx, schema.UniqueKey(hash))
	if !errors.Is(err, store.ErrNotFound) {
		return string(holder.Value), err
	}
	var pointers []client.KV
	for kv, err := range r.Keys(ctx, store.Below(schema.PointersOf(hash))) {
		if err != nil {
			return "", err
		}
		pointers = append(pointers, kv)
	}
	slices.SortFunc(pointers, func(a, b client.KV) int { return cmp.Compare(b.ModRevision, a.ModRevision) })
	for _, pointer := range pointers { // a pointer can outlive its letter
		id := schema.Record(pointer.Key)
		letters, err := r.Count(ctx, store.Only(schema.DeadKey(id)))
		if err != nil || letters > 0 {
			return id, err
		}
	}
	return "", store.ErrNotFound
}
