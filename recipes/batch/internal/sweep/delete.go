package sweep

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/batch/internal/store"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// Delete deletes an ended batch whose follow-up has left its queue. It forbids a retry, removes the dead jobs from their
// queues, and deletes the batch's keys last, so a repeated call finds the jobs that remain.
//
// It returns client.ErrConflict if the header has changed.
func (s *Sweeper) Delete(ctx context.Context, b store.Batch) error {
	letter, err := s.firstLetter(ctx, b)
	if err != nil {
		return err
	}
	return s.delete(ctx, b, letter != "")
}

// delete is Delete after the search for dead letters. A job that has left its queue does not return.
func (s *Sweeper) delete(ctx context.Context, b store.Batch, hasLetters bool) error {
	if b.Failed == 0 { // one transaction deletes all
		return s.conf.Store.Delete(ctx, b)
	}
	b, err := s.conf.Store.ForbidRetry(ctx, b)
	if err != nil {
		return err
	}
	if hasLetters {
		err = s.cancelDead(ctx, b)
	}
	if err == nil {
		err = s.conf.Store.Delete(ctx, b)
	}
	if err != nil && !errors.Is(err, client.ErrConflict) {
		return fmt.Errorf("%w: the batch may be partly deleted, so repeat the call: %w", client.ErrUncertain, err)
	}
	return err
}

// cancelDead removes the dead jobs of an ended batch from their queues, whether they are dead letters or were redriven.
func (s *Sweeper) cancelDead(ctx context.Context, b store.Batch) error {
	byQueue, err := s.deadJobs(ctx, b.Ref())
	if err != nil {
		return err
	}
	if err := s.conf.Store.CheckUnchanged(ctx, b); err != nil { // otherwise the jobs may be those of a later batch
		return err
	}
	for name, ids := range byQueue {
		removed, err := s.cancelDeadIn(ctx, name, ids)
		if removed > 0 {
			s.conf.Subject.Log.Info("dead jobs are deleted with their batch", "id", b.ID, "queue", name, "jobs", removed)
		}
		if err != nil {
			return fmt.Errorf("delete its dead jobs: %w", err)
		}
	}
	return nil
}

// cancelAttempts limits how often a deletion cancels the jobs of one queue.
const cancelAttempts = 3

// cancelDeadIn is cancelIn, repeated if a response is lost before its time is up. The jobs' IDs are never used again, so a
// repetition removes no other job.
func (s *Sweeper) cancelDeadIn(ctx context.Context, name string, ids []queue.ID) (removed int, _ error) {
	attempts := 0
	responseLost := func(err error) bool {
		return attempts < cancelAttempts && errors.Is(err, client.ErrUncertain) && !errors.Is(err, context.DeadlineExceeded)
	}
	err := retry.While(ctx, responseLost, func() error {
		attempts++
		n, err := s.cancelIn(ctx, name, ids)
		removed += n
		return err
	})
	return removed, err
}

// firstLetter returns the key of a dead letter of an ended batch, or "" if none of its dead jobs is in its queue. A job that
// was redriven counts, because it can die again. Its key then does not exist yet.
func (s *Sweeper) firstLetter(ctx context.Context, b store.Batch) (key string, _ error) {
	if b.Failed == 0 {
		return "", nil
	}
	queues := newFinder(s.conf.Client, &position{})
	for jobs, err := range s.conf.Store.Jobs(ctx, b.Ref(), store.Failed) {
		if err != nil {
			return "", err
		}
		for _, j := range jobs {
			if j.Reason != store.Dead {
				continue
			}
			info, err := queues.find(ctx, j)
			if err != nil {
				return "", err
			}
			if info.State != "" {
				return layout.QueuePrefix(j.Queue) + layout.QueueDead + string(j.ID), nil
			}
		}
	}
	return "", nil
}
