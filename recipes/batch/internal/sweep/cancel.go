package sweep

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch/internal/store"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// jobIDs is a set of the jobs of one queue.
type jobIDs map[queue.ID]bool

// CancelJobs cancels the unfinished jobs of a canceled batch.
func (s *Sweeper) CancelJobs(ctx context.Context, b store.Batch) error {
	byQueue, err := s.unfinished(ctx, b.Ref())
	if err != nil {
		return err
	}
	now, err := s.conf.Store.Load(ctx, b.Ref())
	switch {
	case err != nil:
		return err
	case now.Epoch != b.Epoch:
		return client.ErrClusterChanged
	case now.Token != b.Token || !now.IsOpen():
		return nil // b has ended, and the jobs may be those of a later batch with its ID
	}
	for name, ids := range byQueue {
		if _, err := s.cancelIn(ctx, name, slices.Collect(maps.Keys(ids))); err != nil {
			return err
		}
	}
	if s.conf.Client.Epoch() != b.Epoch { // the restored batch may not be canceled
		return client.ErrClusterChanged
	}
	return nil
}

// unfinished returns the pending and the redriven jobs by their queues. A job with a result has ended, so dead letters stay.
func (s *Sweeper) unfinished(ctx context.Context, ref store.Ref) (map[string]jobIDs, error) {
	byQueue := make(map[string]jobIDs)
	queues := newFinder(s.conf.Client, &position{})
	add := func(j store.Job) error {
		if j.Result != nil {
			return nil
		}
		if j.Section == store.Failed {
			info, err := queues.find(ctx, j)
			if err != nil || !isAlive(info) {
				return err
			}
		}
		if byQueue[j.Queue] == nil {
			byQueue[j.Queue] = make(jobIDs)
		}
		byQueue[j.Queue][j.ID] = true
		return nil
	}
	for _, section := range []store.Section{store.Failed, store.Pending} { // the direction in which a redriven job moves
		for jobs, err := range s.conf.Store.Unsettled(ctx, ref, section) {
			if err != nil {
				return nil, err
			}
			for _, j := range jobs {
				if err := add(j); err != nil {
					return nil, err
				}
			}
		}
	}
	return byQueue, nil
}

// cancelIn removes jobs from a queue, and returns how many, also with an error. A deleted queue has none.
func (s *Sweeper) cancelIn(ctx context.Context, name string, ids []queue.ID) (removed int, _ error) {
	compacted := func(err error) bool { return errors.Is(err, client.ErrCompacted) }
	err := retry.While(ctx, compacted, func() error {
		q, err := openExisting(ctx, s.conf.Client, name)
		if err != nil {
			return err
		}
		n, err := q.CancelAll(ctx, ids...)
		removed += n
		return err
	})
	if errors.Is(err, queue.ErrNoQueue) {
		return removed, nil
	}
	return removed, err
}
