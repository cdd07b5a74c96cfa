package producer

import (
	"context"
	"errors"
	"sync"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file applies the length limit to jobs with Replace (invariant 10).

var (
	// errKeyFreed means that a job was admitted in place of another, which has freed its key since. Nothing was written, and
	// the job must be admitted again.
	errKeyFreed = errors.New("the job to replace has freed its unique key")
	// errKeyTaken ends the wait of a job that no longer needs room.
	errKeyTaken = errors.New("another job has taken the unique key")
)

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
	for {
		inPlace, err := e.countReplaceable(ctx, e.store.Latest(), jobs)
		if err != nil {
			return room{}, err
		}
		if inPlace == total {
			return room{release: func() {}, inPlace: inPlace}, nil
		}
		release, refusal := reserve(total - inPlace)
		full, counted := errors.AsType[*fullError](refusal)
		if !counted {
			return room{release: release, inPlace: inPlace}, refusal
		}
		// The job that has filled the queue may be one to replace.
		atCount, err := e.countReplaceable(ctx, e.store.SnapshotAt(full.revision), jobs)
		if err != nil || atCount <= inPlace {
			return room{}, refusal
		}
	}
}

// reserveReplacing is reserveNet outside a transaction. With wait, it waits for room through any outage.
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
		err = retry.Loop(ctx, nil, func() (err error) {
			r, err = e.reserveNet(ctx, jobs, func(n int) (func(), error) { return e.awaitRoom(ctx, jobs, n) })
			return err
		})
		if !errors.Is(err, errKeyTaken) {
			return r, err
		}
	}
}

// awaitRoom waits for room for n of the jobs, and returns errKeyTaken once fewer of them need room. It polls their keys
// beside the wait, which so keeps its position among the client's other waits.
func (e *Enqueuer) awaitRoom(ctx context.Context, jobs []*Job, n int) (release func(), err error) {
	total := load{}.with(jobs...).jobs
	waiting, stop := context.WithCancelCause(ctx)
	var poll sync.WaitGroup
	defer poll.Wait()
	defer stop(nil)
	poll.Go(func() {
		for backoff.Sleep(waiting, countAge) {
			inPlace, err := e.countReplaceable(waiting, e.store.Latest(), jobs)
			if err == nil && total-inPlace < n {
				stop(errKeyTaken)
			}
		}
	})
	release, err = e.reserve(waiting, n, true, nil)
	if err != nil && errors.Is(context.Cause(waiting), errKeyTaken) {
		return nil, errKeyTaken
	}
	return release, err
}

// countReplaceable returns how many of the jobs would replace another. It returns 0 for a queue without a length limit.
func (e *Enqueuer) countReplaceable(ctx context.Context, r *store.Reader, jobs []*Job) (n int, _ error) {
	if e.maxLength == 0 {
		return 0, nil
	}
	for _, j := range jobs {
		if !j.Replace {
			continue
		}
		key, err := r.Get(ctx, j.UniqueKeys()[0])
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return 0, e.store.ExplainDenial(err)
		}
		if isReplaceable(store.KV(key)) {
			n++
		}
	}
	return n, nil
}
