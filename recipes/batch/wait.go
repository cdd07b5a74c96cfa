package batch

import (
	"context"

	"github.com/latchkey-go/latchkey/recipes/batch/internal/store"
)

// Wait waits until a batch has ended, and returns its status and [Status.Err]. It sweeps the batch itself, so it needs no
// [Set.Run], but the same permissions. Unlike [Set.WaitFollowUp], it does not wait for the follow-up. With another error,
// the status is the last that Wait has seen. It is a wait.
//
// It returns [ErrNotFound] if the batch has not been started, is no longer kept, or was lost with its cluster.
func (s *Set[T]) Wait(ctx context.Context, id string) (Status, error) {
	return s.wait(ctx, id, s.sweeper.Wait)
}

// WaitFollowUp is [Set.Wait], but also waits until the batch's follow-up has left its queue: it has succeeded, or was
// purged. Some process must call [Set.Run] for that. Use it before a program exits, or before it waits for the next
// stage. It is a wait.
//
// If the follow-up has become a dead letter, the error is queue.ErrDead.
func (s *Set[T]) WaitFollowUp(ctx context.Context, id string) (Status, error) {
	return s.wait(ctx, id, s.sweeper.WaitFollowUp)
}

func (s *Set[T]) wait(ctx context.Context, id string, until func(context.Context, store.Ref) (store.Header, error)) (Status, error) {
	if err := checkID(id); err != nil {
		return Status{}, wrap("wait for", s.name, id, err)
	}
	span := reporter.Wait(ctx, s.client, s.name)
	h, err := until(ctx, store.RefOf(id))
	err = span.End(err)
	status := statusOf(h)
	if err != nil {
		return status, wrap("wait for", s.name, id, err)
	}
	return status, status.Err()
}
