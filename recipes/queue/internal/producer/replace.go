package producer

import (
	"context"
	"errors"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file has the option Replace (invariants 9 and 10). Its functions take leaving, a job that the same transaction ends
// anyway, or "". That job needs no cancellation, and invariant 8 accounts for its room.

// errKeyFreed means that a job was admitted in place of another, which has freed its key since. Nothing was written, and
// the job must be admitted again.
var errKeyFreed = errors.New("the job to replace has freed its unique key")

// hasReplace reports whether one of the jobs has the option.
func hasReplace(jobs []*Job) bool {
	return slices.ContainsFunc(jobs, func(j *Job) bool { return j.Replace })
}

// refusedBy returns the holder of a stored unique key if that refuses the job, or else "". A window is never cut short.
func (j *Job) refusedBy(key schema.KV) string {
	if j.Replace && key.Lease == 0 {
		return ""
	}
	return string(key.Value)
}

// vacates reports whether replacing the holder of a stored unique key makes room for a job.
func vacates(key schema.KV, leaving string) bool {
	return key.Key != "" && key.Lease == 0 && string(key.Value) != leaving
}

// replacements counts what some drafts replace.
type replacements struct {
	vacancies int // see vacates
	jobs      int // that are canceled
}

// takeOver makes each draft cancel the job that holds its unique key. lease must last for schema.CancelKept.
func takeOver(ctx context.Context, q *store.Queue, drafts []*schema.Draft, lease client.LeaseID, leaving string) (replacements, error) {
	hashes := make([]string, len(drafts))
	for i, d := range drafts {
		hashes[i] = d.Item.Unique
	}
	holders, err := q.Holders(ctx, hashes...)
	if err != nil {
		return replacements{}, err
	}
	var count replacements
	for i, h := range holders {
		if vacates(h.Key, leaving) {
			count.vacancies++
		} else {
			h.Item = schema.KV{}
		}
		if h.IsWindow() { // the write expects a free key, and is refused like any duplicate
			h.Key = schema.KV{}
		}
		if h.HasItem() {
			count.jobs++
		}
		drafts[i].Replaces = &h
		drafts[i].CancelLease = int64(lease)
	}
	return count, nil
}

// room is the room of admitted jobs in the queue.
type room struct {
	release   func() // of the reservation; to be called when the jobs are in the store or never will be
	vacancies int    // jobs without a reservation, which may only be written in place of others
}

// reserveNet calls reserve with the number of the jobs that would make the queue longer, unless that is 0.
func (e *Enqueuer) reserveNet(ctx context.Context, jobs []*Job, leaving string, reserve func(n int) (release func(), err error)) (room, error) {
	total := load{}.with(jobs...).jobs
	vacancies, err := e.countVacancies(ctx, jobs, leaving)
	for err == nil {
		if vacancies == total {
			return room{release: func() {}, vacancies: vacancies}, nil
		}
		release, refusal := reserve(total - vacancies)
		if !errors.Is(refusal, ErrFull) {
			return room{release: release, vacancies: vacancies}, refusal
		}
		// The job that has filled the queue may be one to replace.
		before := vacancies
		vacancies, err = e.countVacancies(ctx, jobs, leaving)
		if err == nil && vacancies <= before {
			return room{}, refusal
		}
	}
	return room{}, err
}

// countVacancies returns how many of the jobs would replace another. It returns 0 for a queue without a length limit.
func (e *Enqueuer) countVacancies(ctx context.Context, jobs []*Job, leaving string) (n int, _ error) {
	if e.maxLength == 0 {
		return 0, nil
	}
	for _, j := range jobs {
		if !j.Replace {
			continue
		}
		key, err := e.store.Last().Windows().Holder(ctx, j.UniqueKeys()[0])
		if err != nil {
			return 0, e.store.ExplainDenial(err)
		}
		if vacates(store.KV(key), leaving) {
			n++
		}
	}
	return n, nil
}

// reportReplaced passes the number of jobs that a commit has replaced to the hooks.
func (e *Enqueuer) reportReplaced(jobs int) {
	if hook := e.store.Client.Hooks().Replace; hook != nil && jobs > 0 {
		hook(reporter.Name, e.store.Name, jobs)
	}
}
