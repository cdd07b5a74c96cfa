package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/bulk"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file sets the limits of the record of finished jobs, and deletes from the record.

// ageSteps is among how many leases the pages are divided when their age is lowered.
const ageSteps = 10

// Keep stores the limits of the record, and applies them to the pages that exist. The zero value deletes the record.
func (a *Admin) Keep(ctx context.Context, keep schema.Keep) error {
	q, err := a.store.Load(ctx)
	if err != nil {
		return err
	}
	if !keep.On() {
		_, err = q.Write(ctx, client.OpDelete(schema.KeepKey), client.OpDelete(schema.FinishedPrefix, client.Prefix()))
		return err
	}
	old, err := a.readKeep(ctx)
	if err != nil {
		return err
	}
	if old == keep {
		return nil
	}
	if !old.On() { // there are no pages
		return storeKeep(ctx, q, keep)
	}
	err = a.changeKeep(ctx, q, old, keep)
	if err != nil && !errors.Is(err, client.ErrUncertain) {
		return fmt.Errorf("%w: %w", client.ErrUncertain, err) // some of its writes may have been made
	}
	return err
}

// readKeep returns the limits of the record, or the zero value if the queue keeps none.
func (a *Admin) readKeep(ctx context.Context) (schema.Keep, error) {
	kv, err := a.store.Latest().Get(ctx, schema.KeepKey)
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return schema.Keep{}, err
	}
	return schema.ParseKeep(kv.Value), nil
}

func storeKeep(ctx context.Context, q *store.Queue, keep schema.Keep) error {
	value, _ := json.Marshal(keep) // numbers cannot fail
	_, err := q.Write(client.WithReserve(ctx), client.OpPut(schema.KeepKey, value))
	return err
}

// changeKeep replaces the limits of a record. It stores them after it has applied them, so that a call which is repeated
// after a failure still finds the old age.
func (a *Admin) changeKeep(ctx context.Context, q *store.Queue, old, keep schema.Keep) error {
	if _, err := a.store.TrimRecord(ctx, keep); err != nil {
		return err
	}
	if keep.Seconds >= old.Seconds {
		return storeKeep(ctx, q, keep)
	}
	age := time.Duration(keep.Seconds) * time.Second
	done, err := a.shortenLeases(ctx, q, age, 0)
	if err != nil {
		return err
	}
	if err := storeKeep(ctx, q, keep); err != nil {
		return err
	}
	_, err = a.shortenLeases(ctx, q, age, done) // workers have used the old age meanwhile
	return err
}

// shortenLeases makes the pages that were created after a revision end at an age. It returns the revision up to which it
// has seen all pages.
func (a *Admin) shortenLeases(ctx context.Context, q *store.Queue, age time.Duration, after client.Revision) (client.Revision, error) {
	var keys []client.KV
	snapshot := a.store.Snapshot()
	for kv, err := range snapshot.Keys(ctx, store.Below(schema.FinishedPrefix)) {
		if err != nil {
			return 0, err
		}
		if kv.CreateRevision > after {
			keys = append(keys, kv)
		}
	}
	for batch := range slices.Chunk(keys, store.NestedMax) {
		if err := a.shortenBatch(ctx, q, age, batch); err != nil {
			return 0, err
		}
	}
	return snapshot.Revision, nil
}

// shortenBatch is shortenLeases for one transaction. If the store has no room to write the pages again, it deletes them.
func (a *Admin) shortenBatch(ctx context.Context, q *store.Queue, age time.Duration, keys []client.KV) error {
	var pages []client.KV
	for page, err := range a.withValues(ctx, keys) {
		if err != nil {
			return err
		}
		pages = append(pages, page)
	}
	err := a.rewritePages(ctx, q, age, pages)
	if errors.Is(err, client.ErrNoSpace) {
		a.store.Log.Warn("no room to lower the age of finished jobs; deleting them instead", "error", err)
		_, err = deletePages(ctx, q, pages)
	}
	return err
}

// rewritePages gives each page a lease for the rest of an age, or deletes the page if it is older.
func (a *Admin) rewritePages(ctx context.Context, q *store.Queue, age time.Duration, pages []client.KV) error {
	step := max(time.Second, age/ageSteps)
	var ops []client.Op
	for _, page := range pages {
		left := age - ageOf(page)
		if left <= 0 {
			ops = append(ops, client.OpDelete(page.Key))
			continue
		}
		lease, err := a.store.Leases.Get(ctx, min(age, left.Truncate(step)+step))
		if err != nil {
			return err
		}
		exists := []client.Compare{client.CreateRevision(page.Key).Equal(page.CreateRevision)}
		ops = append(ops, client.OpTxn(exists, []client.Op{client.OpPut(page.Key, page.Value, client.WithLease(lease))}, nil))
	}
	_, err := q.Write(ctx, ops...)
	return err
}

// ageOf returns how long ago a page's first job has ended. A damaged page is older than any age.
func ageOf(page client.KV) time.Duration {
	jobs := schema.DecodePage(page.Value)
	if len(jobs) == 0 {
		return time.Since(time.Time{})
	}
	return max(0, time.Since(time.UnixMilli(jobs[0].Ended)))
}

// purgeFinished deletes the pages with a job that matches, the newest first, and returns how many jobs they had.
func (a *Admin) purgeFinished(ctx context.Context, q *store.Queue, f Filter) (int, error) {
	w := bulk.NewWriter(func(ctx context.Context, pages []client.KV) (int, error) { return deletePages(ctx, q, pages) })
	selected := 0 // jobs
	for page, err := range a.newest(ctx, schema.FinishedPrefix, f) {
		if err != nil {
			return w.Done(), err
		}
		jobs := schema.DecodePage(page.Value)
		matches := slices.ContainsFunc(jobs, func(j schema.Finished) bool { return f.matches(finishedJob(j)) })
		hasCursor := strings.HasPrefix(f.After, burialOf(page)+"#")
		if !matches || hasCursor {
			continue
		}
		if err := w.Add(ctx, page, bulk.Cost{Ops: 1, Bytes: len(page.Value)}); err != nil {
			return w.Done(), err
		}
		selected += len(jobs)
		if f.isReached(selected) {
			break
		}
	}
	err := w.Flush(ctx)
	return w.Done(), err
}

// deletePages deletes pages in one transaction, and returns how many jobs those had that still existed.
func deletePages(ctx context.Context, q *store.Queue, pages []client.KV) (jobs int, _ error) {
	if len(pages) == 0 {
		return 0, nil
	}
	ops := make([]client.Op, len(pages))
	for i, page := range pages {
		ops[i] = client.OpDelete(page.Key)
	}
	res, err := q.Write(ctx, ops...)
	if err != nil {
		return 0, err
	}
	for i, page := range pages {
		if res.Results[i].Delete.Deleted > 0 {
			jobs += len(schema.DecodePage(page.Value))
		}
	}
	return jobs, nil
}
