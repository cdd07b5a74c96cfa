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
	var b store.Batch
	err := s.store.Repeat(ctx, func(ctx context.Context) (err error) {
		b, err = s.load(ctx, id)
		if err != nil || !b.IsOpen() || b.Canceled {
			return err
		}
		b.Canceled = true
		return s.store.Save(ctx, b)
	})
	if err != nil || !b.IsOpen() {
		return wrap("cancel", s.name, id, err)
	}
	err = s.sweeper.CancelJobs(ctx, b)
	if err != nil {
		return wrap("cancel", s.name, id, fmt.Errorf("%w: some jobs may remain: %w", client.ErrUncertain, err))
	}
	return nil
}
