package batch

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch/internal/store"
)

// Cancel closes a batch and cancels its pending jobs, as [queue.Queue.CancelAll] does. It needs no [Set.Run]. The next
// sweep counts those jobs as [Removed] and ends the batch, and OnFailure follows. Handlers may still be stopping then, and
// one that has started during the call may run to its end, without its Tx.
// Cancel leaves an ended batch alone. It is a request, whose timeout applies to each step.
//
// During a [Set.Retry], the batch ends only after that call. If the call has failed, that can take a minute, and 50 ms for
// each failed job.
//
// If the error is [client.ErrUncertain], the batch may be closed. A sweep or another call then cancels the remaining jobs.
func (s *Set[T]) Cancel(ctx context.Context, id string) error {
	load := func(ctx context.Context) (store.Batch, error) { return s.load(ctx, id) }
	_, err := s.cancel(ctx, load)
	return wrap("cancel", s.name, id, err)
}

// cancel cancels the batch that load returns, unless that has ended, and returns it.
func (s *Set[T]) cancel(ctx context.Context, load func(context.Context) (store.Batch, error)) (b store.Batch, _ error) {
	err := s.store.Repeat(ctx, func(ctx context.Context) (err error) {
		b, err = load(ctx)
		if err != nil || !b.IsOpen() || b.Canceled {
			return err
		}
		b.Canceled = true
		return s.store.Save(ctx, b)
	})
	if err != nil || !b.IsOpen() {
		return b, err
	}
	if err := s.sweeper.CancelJobs(ctx, b); err != nil {
		return b, fmt.Errorf("%w: some jobs may remain: %w", client.ErrUncertain, err)
	}
	return b, nil
}
