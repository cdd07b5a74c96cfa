package sweep

import (
	"context"
	"slices"

	"github.com/latchkey-go/latchkey/recipes/batch/internal/store"
)

// settlePending records the outcomes of the pending jobs that have ended, and reports whether there were any.
//
// Looking for a job in its queue takes several requests. So jobs without a result are looked for only until the batch
// shows that it is active: by a job that is alive, or one that has just ended. A later sweep finds the removed ones.
func (s *Sweeper) settlePending(ctx context.Context, b store.Batch, queues *finder, left *sample) (changed bool, _ error) {
	active := false
	for jobs, err := range s.conf.Store.Unsettled(ctx, b.Ref(), store.Pending) {
		if err != nil {
			return false, err
		}
		left.offer(jobs)
		moves := movesByResult(jobs)
		if !active && len(moves) == 0 {
			moves, err = movesUntilAlive(ctx, queues, jobs)
			if err != nil {
				return false, err
			}
		}
		raced, err := s.conf.Store.Move(ctx, b, moves)
		if err != nil {
			return false, err
		}
		allRemoved := len(moves) == len(jobs) && !anyResult(jobs) && !raced
		active = active || !allRemoved
		changed = changed || len(moves) > 0
	}
	return changed, nil
}

// movesUntilAlive looks for pending jobs without a result, and returns the moves of those before the first live one.
func movesUntilAlive(ctx context.Context, queues *finder, jobs []store.Job) ([]store.Move, error) {
	var moves []store.Move
	for _, j := range jobs {
		info, err := queues.find(ctx, j)
		if err != nil {
			return nil, err
		}
		to := outcomeWithoutResult(j.Outcome, info)
		if to.Section == store.Pending {
			break
		}
		moves = append(moves, store.Move{Job: j, To: to})
	}
	return moves, nil
}

// settleDead records the outcomes of the dead jobs that were redriven, and reports whether there were any.
func (s *Sweeper) settleDead(ctx context.Context, b store.Batch) (changed bool, _ error) {
	queues := newFinder(s.conf.Client, &position{})
	for jobs, err := range s.conf.Store.Unsettled(ctx, b.Ref(), store.Failed) {
		if err != nil {
			return false, err
		}
		moves := movesByResult(jobs)
		for _, j := range jobs {
			if j.Result != nil {
				continue
			}
			info, err := queues.find(ctx, j)
			if err != nil {
				return false, err
			}
			// An unchanged outcome is checked too: the job may have left its queue by succeeding just now.
			moves = append(moves, store.Move{Job: j, To: outcomeWithoutResult(j.Outcome, info)})
		}
		raced, err := s.conf.Store.Move(ctx, b, moves)
		if err != nil {
			return false, err
		}
		changed = changed || raced || slices.ContainsFunc(moves, store.Move.Changes)
	}
	return changed, nil
}
