package batch

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/recipes/batch/internal/store"
	"github.com/latchkey-go/latchkey/recipes/internal/origin"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// A batch that a follow-up creates is a stage. It stores which run of the follow-up's batch it follows. A run lasts from
// the creation of a batch to its deletion, and is named by the batch's token.

type followUpKey struct{}

// runningFollowUp is the follow-up that a context belongs to.
type runningFollowUp struct {
	store *store.Store
	ref   store.Ref
	job   queue.ID
	// origin is that of the job. A worker that the handler runs gives its own jobs another one.
	origin string
}

// markingFollowUps returns h with contexts in which callerOf finds the follow-up's batch.
func (s *Set[T]) markingFollowUps(h queue.Handler[Ended[T]]) queue.Handler[Ended[T]] {
	return func(ctx context.Context, j *queue.Job[Ended[T]]) error {
		return h(s.markFollowUp(ctx, j.Value.ID, string(j.ID)), j)
	}
}

func (s *Set[T]) markFollowUp(ctx context.Context, batch, job string) context.Context {
	f := runningFollowUp{store: s.store, ref: store.RefOf(batch), job: queue.ID(job), origin: origin.Of(ctx)}
	return context.WithValue(ctx, followUpKey{}, f)
}

// callerOf returns the origin of a batch that is created with ctx. For a follow-up, it reads the follow-up's batch. A handler
// that has outlived its batch counts as an ordinary job, so it cannot replace the stage of a later run.
func callerOf(ctx context.Context) (store.Origin, error) {
	caller := store.Origin{By: origin.Of(ctx)}
	f, ok := ctx.Value(followUpKey{}).(runningFollowUp)
	if !ok || f.origin != caller.By {
		return caller, nil
	}
	followed, err := f.store.Load(ctx, f.ref)
	if err != nil && !errors.Is(err, ErrNotFound) {
		return store.Origin{}, fmt.Errorf("read the batch of the follow-up: %w", err)
	}
	if followed.FollowUp == f.job {
		caller.Follows = f.store.RunOf(followed)
	}
	return caller, nil
}

// isStaleStage reports whether the batch follows another run of the batch that the caller follows.
func (p prepared) isStaleStage() bool {
	stored, own := p.creator.Follows, p.caller.Follows
	return own.Batch != "" && own.Batch == stored.Batch && own.Token != stored.Token
}

// prepareStage is prepare, but first deletes a stale stage.
func (s *Set[T]) prepareStage(ctx context.Context, id string, data T, fill func(*Batch) error) (prepared, error) {
	for {
		found, err := s.prepare(ctx, id, data, fill)
		if err != nil || !found.isStaleStage() {
			return found, err
		}
		// If the caller's run still exists after the stage was read, the stage's run is the earlier one.
		caller, err := callerOf(ctx)
		if err == nil && caller == found.caller {
			err = s.deleteStage(ctx, found.Batch)
		}
		if err != nil {
			return prepared{}, fmt.Errorf("replace the stage of an earlier run: %w", err)
		}
	}
}

// deleteStage cancels and deletes a stale stage. The error is ErrBusy until the stage's follow-up has left its queue.
func (s *Set[T]) deleteStage(ctx context.Context, stage store.Batch) error {
	reload := func(ctx context.Context) (store.Batch, error) { return s.reload(ctx, stage) }
	b, err := s.cancel(ctx, reload)
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	if err == nil {
		err = s.deleteFinished(ctx, b)
	}
	if err == nil {
		s.subject.Log.Info("batch was the stage of an earlier run, and is replaced", "id", stage.ID, "started", stage.Started)
	}
	return err
}
