package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// findAttempts limits how often a search starts over, because history was compacted or the job has moved.
const findAttempts = 8

// errLeftChunk says that a packed job has ended, or has got a key of its own.
var errLeftChunk = fmt.Errorf("%w", store.ErrNotFound)

// Get returns a job or a dead letter, or store.ErrNotFound. [Admin.Describe] also returns finished jobs.
func (a *Admin) Get(ctx context.Context, id string) (Job, error) {
	j, _, err := a.get(ctx, id)
	return j, err
}

// get reads a job for a write. It reads the journals of the job's shard after the search, which can take long, so that a
// write which compares them seldom conflicts. It also returns the revision of that read.
func (a *Admin) get(ctx context.Context, id string) (Job, client.Revision, error) {
	searchedAgain := false
	for n := 1; ; n++ {
		journals := a.store.Snapshot()
		j, err := a.readJob(ctx, id, a.store.Snapshot(), journals)
		switch {
		case errors.Is(err, client.ErrCompacted) && n < findAttempts:
		case errors.Is(err, errLeftChunk) && !searchedAgain: // it may have got its key after the search
			searchedAgain = true
		default:
			return j, journals.Revision, err
		}
	}
}

// readJob returns a job or a dead letter, or store.ErrNotFound. Both readers are snapshots, and may be the same.
func (a *Admin) readJob(ctx context.Context, id string, items, journals *store.Reader) (Job, error) {
	kv, err := a.find(ctx, items, id)
	if err != nil {
		return Job{}, err
	}
	var claims map[string]*claim
	if !strings.HasPrefix(kv.Key, schema.DeadPrefix) {
		claims, err = readClaims(ctx, journals, schema.JournalsOf(schema.ShardOf(kv.Key)))
		if err != nil {
			return Job{}, err
		}
	}
	j := jobOf(kv, claims, time.Now().UnixMilli())
	_, part, packed := schema.ParsePartID(id)
	switch {
	case !packed || j.Chunk == 0:
		return j, nil
	case part >= j.Chunk:
		return Job{}, store.ErrNotFound
	case j.ended().Has(part):
		return Job{}, errLeftChunk
	}
	return j.unpack(part), nil
}

// find returns the item or dead letter of a job, or else the chunk that it was packed in. r is a snapshot, so that a job
// which moves meanwhile is not missed.
func (a *Admin) find(ctx context.Context, r *store.Reader, id string) (client.KV, error) {
	n, lane, record, ok := schema.ParseJobID(id)
	if !ok {
		return client.KV{}, fmt.Errorf("%w: %q is not a job ID", store.ErrNotFound, id)
	}
	kv, err := r.Get(ctx, schema.ItemKey(n, lane, record))
	if errors.Is(err, store.ErrNotFound) {
		kv, err = r.Get(ctx, schema.DeadKey(id))
	}
	if errors.Is(err, store.ErrNotFound) {
		kv, err = findDue(ctx, r, []int{n}, record)
	}
	if !errors.Is(err, store.ErrNotFound) {
		return kv, err
	}
	kv, err = a.findElsewhere(ctx, r, n, record)
	if !errors.Is(err, store.ErrNotFound) {
		return kv, err
	}
	if chunk, _, packed := schema.ParsePartID(record); packed {
		return r.Get(ctx, schema.ItemKey(n, lane, chunk))
	}
	return kv, store.ErrNotFound
}

// findElsewhere searches for a job that is not in shard n, which its ID names. It may have been forwarded to its tenant's
// home, or have changed its shard after a Reshard.
func (a *Admin) findElsewhere(ctx context.Context, r *store.Reader, n int, record string) (client.KV, error) {
	q, err := a.store.Load(ctx)
	if errors.Is(err, store.ErrNoQueue) {
		return client.KV{}, store.ErrNotFound
	}
	if err != nil {
		return client.KV{}, err
	}
	shards := q.Places(n, record)
	if q.Current(n) {
		shards = slices.DeleteFunc(shards, func(shard int) bool { return shard == n })
	}
	return findDue(ctx, r, shards, record)
}

// findDue searches the jobs that were delayed or retried: their keys have a time, which the ID does not tell.
func findDue(ctx context.Context, r *store.Reader, shards []int, record string) (client.KV, error) {
	kv, err := r.FindDue(ctx, shards, record)
	if err != nil {
		return kv, err
	}
	return r.Get(ctx, kv.Key)
}
