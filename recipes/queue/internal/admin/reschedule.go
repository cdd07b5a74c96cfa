package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/progress"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// Reschedule sets when a waiting job may run, in ms since 1970.
func (a *Admin) Reschedule(ctx context.Context, id string, due int64) error {
	began := time.Now()
	return a.change(ctx, id, func(ctx context.Context, q *store.Queue, j Job, journals client.Revision) error {
		e, err := rescheduling([]Job{j}, due, journals)
		if errors.Is(err, ErrClaimed) && j.chunk != nil && time.Since(began) < releaseWait {
			return client.ErrConflict
		}
		if err != nil {
			return err
		}
		return commitEdits(ctx, q, e)
	})
}

// RescheduleAll is Reschedule for the jobs that have the IDs. It skips those that Reschedule refuses, and returns how many
// others there were. It looks up a few one by one.
func (a *Admin) RescheduleAll(ctx context.Context, ids []string, due int64) (int, error) {
	wanted := make(map[string]bool, len(ids))
	endings := make(map[string]bool, len(ids))
	for _, id := range ids {
		wanted[id] = true
		segmentsOf(id).addTo(endings)
	}
	if len(wanted) <= lookupsMax {
		return a.rescheduleEach(ctx, slices.Sorted(maps.Keys(wanted)), due)
	}
	q, err := a.store.Load(ctx)
	if err != nil {
		return 0, err
	}
	keys, err := a.keysEndingIn(ctx, endings, schema.ItemPrefix)
	if err != nil {
		return 0, err
	}
	return a.rescheduler(q, wanted, due).run(ctx, keys)
}

func (a *Admin) rescheduleEach(ctx context.Context, ids []string, due int64) (n int, _ error) {
	for _, id := range ids {
		err := a.Reschedule(ctx, id, due)
		if err == nil {
			n++
			progress.Add(ctx, 1)
		} else if !isAboutJob(err) {
			return n, err
		}
	}
	return n, nil
}

// isAboutJob reports whether an error of Reschedule says only that this job cannot be moved.
func isAboutJob(err error) bool {
	if errors.Is(err, store.ErrNoQueue) {
		return false
	}
	refusals := []error{store.ErrNotFound, ErrClaimed, ErrDead, store.ErrOption}
	return slices.ContainsFunc(refusals, func(refusal error) bool { return errors.Is(err, refusal) })
}

// RescheduleMatching is RescheduleAll for the jobs that match. The jobs that it skips do not count against the filter's limit.
func (a *Admin) RescheduleMatching(ctx context.Context, f Filter, due int64) (int, error) {
	if f.State != "" && f.State != Ready && f.State != Delayed {
		return 0, fmt.Errorf("%w: the filter's state is %q; must be %q, %q or empty", store.ErrOption, f.State, Ready, Delayed)
	}
	q, err := a.store.Load(ctx)
	if err != nil {
		return 0, err
	}
	wanted := make(map[string]bool)
	var keys []client.KV
	err = a.eachItem(ctx, f, false, func(item Job) bool {
		before := len(wanted)
		for _, j := range item.jobs() {
			if j.State == Running || j.Cursor() <= f.After || f.isReached(len(wanted)) {
				continue
			}
			if j.isDueAt(due) || checkMove(j, due) == nil {
				wanted[j.Job] = true
			}
		}
		if len(wanted) > before {
			keys = append(keys, client.KV{Key: item.Key, CreateRevision: client.Revision(item.Create)})
		}
		return !f.isReached(len(wanted))
	})
	if err != nil {
		return 0, err
	}
	return a.rescheduler(q, wanted, due).run(ctx, keys)
}

func (a *Admin) rescheduler(q *store.Queue, wanted map[string]bool, due int64) *editor {
	plan := func(jobs []Job, journals client.Revision) (edit, error) { return rescheduling(jobs, due, journals) }
	return &editor{admin: a, queue: q, wanted: wanted, plan: plan}
}

// isDueAt reports whether rescheduling the job to a time would change nothing.
func (j Job) isDueAt(due int64) bool {
	return j.State == Ready && due <= time.Now().UnixMilli() || j.State == Delayed && due == j.Due
}

// checkMove returns why a job cannot get another due time, or nil.
func checkMove(j Job, due int64) error {
	switch {
	case j.State == Dead:
		return ErrDead
	case j.isHeld():
		return fmt.Errorf("%w: %s", ErrClaimed, schema.Record(j.claim.journal))
	case j.Expired(due+1) && (j.claim == nil || !j.claim.Started):
		return fmt.Errorf("%w: the job's TTL drops it at %s, before it would be due", store.ErrOption, time.UnixMilli(j.Expires).UTC().Format(time.RFC3339))
	case j.Chunk > 0:
		return fmt.Errorf("%w: it is a chunk of %d jobs", store.ErrOption, j.Chunk)
	case j.Group != "" && j.chunk == nil && j.claim == nil:
		return fmt.Errorf("%w: moving the job would change the order of group %q; cancel it and enqueue it again", store.ErrOption, j.Group)
	}
	return nil
}

// rescheduling returns the edit that sets the due time of one job, or of several jobs of one chunk.
func rescheduling(jobs []Job, due int64, journals client.Revision) (edit, error) {
	j := jobs[0]
	if j.isDueAt(due) {
		return edit{}, nil
	}
	if err := checkMove(j, due); err != nil {
		return edit{}, err
	}
	if j.chunk != nil {
		t := leaveChunk(jobs, journals)
		for _, part := range jobs {
			t.Then = append(t.Then, putPart(part.Item, due))
		}
		return edit{txn: t, moved: len(jobs)}, nil
	}
	shard := schema.ShardOf(j.Key)
	t := schema.Txn{If: []schema.Compare{schema.CreateIs(j.Key, j.Create)}, Then: []schema.Op{schema.Delete(schema.TokenKey(shard))}}
	if parked := j.claim; parked != nil {
		entry := parked.Entry
		entry.NotBefore = due
		t.If = append(t.If, schema.ModIs(parked.journal, parked.journalMod))
		t.Then = append(t.Then, schema.Put(parked.journal, schema.EncodeJournal([]schema.Entry{entry})))
		return edit{txn: t}, nil
	}
	if time.Until(time.UnixMilli(j.Due)) < claimMargin {
		t.If = append(t.If, noClaimSince(shard, journals))
	}
	t.Then = append(t.Then, schema.Delete(j.Key), schema.Put(schema.DueKey(shard, due, schema.Record(j.Key)), j.value))
	return edit{txn: t, moved: 1}, nil
}
