package producer

import (
	"context"
	"errors"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file has the option Replace (invariants 9 and 10).

// errKeyFreed means that a job was admitted in place of another, which has freed its key since. Nothing was written, and
// the job must be admitted again.
var errKeyFreed = errors.New("the job to replace has freed its unique key")

// hasReplace reports whether one of the jobs has the option.
func hasReplace(jobs []*Job) bool {
	return slices.ContainsFunc(jobs, func(j *Job) bool { return j.Replace })
}

// isReplaceable reports whether a unique key, as it was read, has a holder that Replace cancels. A window is never cut short.
func isReplaceable(key schema.KV) bool { return key.Key != "" && key.Lease == 0 }

// refusedBy returns the holder of a unique key if that refuses the job, or else "".
func (j *Job) refusedBy(key schema.KV) string {
	if j.Replace && isReplaceable(key) {
		return ""
	}
	return string(key.Value)
}

// takeOver makes each draft cancel the job that holds its unique key, and returns how many of the keys have such a holder.
// lease must last for schema.CancelKept.
func takeOver(ctx context.Context, q *store.Queue, drafts []*schema.Draft, lease client.LeaseID, lookup store.Lookup) (replaced int, _ error) {
	hashes := make([]string, len(drafts))
	for i, d := range drafts {
		hashes[i] = d.Item.Unique
	}
	holders, err := q.Holders(ctx, lookup, hashes...)
	if err != nil {
		return 0, err
	}
	for i, h := range holders {
		if isReplaceable(h.Key) {
			replaced++
		} else { // the write expects a free key, so a window refuses it like any duplicate
			h = schema.Holder{Hash: h.Hash, Revision: h.Revision}
		}
		drafts[i].Replaces = &h
		drafts[i].CancelLease = int64(lease)
	}
	return replaced, nil
}

// room is the room of admitted jobs in the queue.
type room struct {
	release func() // of the reservation; to be called when the jobs are in the store or never will be
	inPlace int    // jobs without a reservation, which may only be written in place of others
}

// reserveFunc reserves room for n jobs.
type reserveFunc func(n int) (release func(), err error)

// reserveNet reserves room for those of the jobs that would make the queue longer.
func (e *Enqueuer) reserveNet(ctx context.Context, jobs []*Job, reserve reserveFunc) (room, error) {
	total := load{}.with(jobs...).jobs
	inPlace, err := e.countReplaceable(ctx, jobs)
	for err == nil {
		if inPlace == total {
			return room{release: func() {}, inPlace: inPlace}, nil
		}
		release, refusal := reserve(total - inPlace)
		if !errors.Is(refusal, ErrFull) {
			return room{release: release, inPlace: inPlace}, refusal
		}
		// The job that has filled the queue may be one to replace.
		before := inPlace
		inPlace, err = e.countReplaceable(ctx, jobs)
		if err == nil && inPlace <= before {
			return room{}, refusal
		}
	}
	return room{}, err
}

// reserveReplacing is reserveNet outside a transaction. With wait, it waits for room through any outage. It reads the keys
// again after each countAge, because a job needs no room once another has taken its key.
func (e *Enqueuer) reserveReplacing(ctx context.Context, jobs []*Job, wait bool) (room, error) {
	for {
		r, err := e.reserveNet(ctx, jobs, func(n int) (func(), error) { return e.reserve(ctx, n, false, nil) })
		if err == nil || !wait {
			return r, err
		}
		err = e.preferDuplicate(ctx, err, jobs...)
		if errors.Is(err, ErrDuplicate) { // a duplicate does not wait
			return room{}, err
		}
		period, cancel := context.WithTimeout(ctx, countAge)
		err = retry.Loop(period, nil, func() (err error) {
			r, err = e.reserveNet(period, jobs, func(n int) (func(), error) { return e.reserve(period, n, true, nil) })
			return err
		})
		periodOver := period.Err() != nil && ctx.Err() == nil
		cancel()
		if err == nil || !periodOver {
			return r, err
		}
	}
}

// countReplaceable returns how many of the jobs would replace another. It returns 0 for a queue without a length limit.
func (e *Enqueuer) countReplaceable(ctx context.Context, jobs []*Job) (n int, _ error) {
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
		if isReplaceable(store.KV(key)) {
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
