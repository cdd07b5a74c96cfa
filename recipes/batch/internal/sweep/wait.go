package sweep

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/batch/internal/store"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// unclaimedAfter is how long an awaited follow-up may wait for a worker before that is logged.
const unclaimedAfter = 30 * time.Second

// Wait sweeps a batch until it has ended. With an error, it returns the batch as it was last counted.
func (s *Sweeper) Wait(ctx context.Context, ref store.Ref) (store.Header, error) {
	var p progress
	err := s.poll(ctx, ref, &p, func() (bool, error) {
		err := s.step(ctx, ref, &p)
		return !p.last.IsOpen(), err
	})
	return p.last, err
}

// WaitFollowUp is Wait, and then polls the follow-up until it has left its queue.
func (s *Sweeper) WaitFollowUp(ctx context.Context, ref store.Ref) (store.Header, error) {
	var p progress
	err := s.poll(ctx, ref, &p, func() (bool, error) {
		// After a restore, the batch can be open again.
		epoch := s.conf.Client.Epoch()
		if p.last.IsOpen() || p.epoch != epoch {
			return false, s.step(ctx, ref, &p)
		}
		job, err := s.FollowUpJob(ctx, p.last)
		switch {
		case errors.Is(err, queue.ErrNotFound):
			return s.conf.Client.Epoch() == epoch, nil
		case job.State == queue.Dead:
			return false, fmt.Errorf("its follow-up in queue %q: %w: %s", s.conf.FollowUpQueue, queue.ErrDead, job.LastError)
		case job.State == queue.Ready && !job.Retrying() && time.Since(p.changed) >= unclaimedAfter:
			s.conf.Subject.Log.Warn("follow-up has not started; check that a process calls Run", "id", p.last.ID)
		}
		return false, err
	})
	return p.last, err
}

// poll calls done at the batch's pace, until it returns true or a permanent error.
func (s *Sweeper) poll(ctx context.Context, ref store.Ref, p *progress, done func() (bool, error)) error {
	trouble := func(err error) { s.trouble(ref, p, err) }
	return retry.Loop(ctx, trouble, func() error {
		for {
			finished, err := done()
			if err != nil || finished {
				return err
			}
			s.rest(ctx, ref, p, func(d time.Duration) bool { return s.sleep(ctx, d) })
			if ctx.Err() != nil {
				return retry.Why(ctx)
			}
		}
	})
}

// sleep waits for d. It returns false if ctx ends first, or the client begins to close.
func (s *Sweeper) sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
	case <-s.conf.Client.Closing().Done():
		backoff.Sleep(ctx, pauseMin) // requests work until the client has closed
	}
	return false
}

// FollowUpJob returns the follow-up of a batch, or queue.ErrNotFound if it is not in its queue.
func (s *Sweeper) FollowUpJob(ctx context.Context, h store.Header) (queue.Info, error) {
	if h.IsOpen() {
		return queue.Info{}, queue.ErrNotFound
	}
	return getJob(ctx, s.conf.Client, s.conf.FollowUpQueue, h.FollowUp)
}
