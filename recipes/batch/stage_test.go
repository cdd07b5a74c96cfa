package batch_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

type followUpJob = queue.Job[batch.Ended[string]]

func addNothing(*batch.Batch) error { return nil }

// stage opens a set, and gives each end of its batches to h.
func (r *rig) stage(name string, h queue.Handler[batch.Ended[string]]) *batch.Set[string] {
	set := must(batch.Open[string](r.ctx, r.c, name, batch.AllowRetry()))
	r.background(func(ctx context.Context) error {
		return set.Run(ctx, batch.FollowUp[string]{OnSuccess: h, OnFailure: h})
	})
	return set
}

// startAlbum is a follow-up that starts the batch "a" of the rig's set, with two jobs.
func (r *rig) startAlbum(ctx context.Context, j *followUpJob) error {
	return r.set.Start(ctx, "a", j.Value.Data, func(b *batch.Batch) error { return batch.AddAll(ctx, b, r.q, items(2)...) })
}

// runAgain replaces the batch "night" of a set by one without jobs, and waits for its follow-up.
func (r *rig) runAgain(set *batch.Set[string], data string) {
	r.t.Helper()
	require.NoError(r.t, set.Delete(r.ctx, "night"))
	require.NoError(r.t, set.Create(r.ctx, "night", data, addNothing))
	must(set.WaitFollowUp(r.ctx, "night"))
}

// Guarantee of recipes/batch: Stages.
func TestLaterStagesRunAgainWithTheFirst(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.run()
		r.work(r.writingOutput(discardFirst))
		second := r.stage("second", r.startAlbum)
		first := r.stage("first", func(ctx context.Context, j *followUpJob) error {
			if err := second.Start(ctx, j.Value.ID, j.Value.Data, addNothing); err != nil || j.Attempt > 1 {
				return err
			}
			return queue.Retry(errCrash, 10*time.Second) // the retry must not replace the stage
		})
		for _, data := range []string{"file", "corrected file", "corrected again"} {
			r.runAgain(first, data)
			require.Equal(t, data, r.finish("a").Data)
			require.Equal(t, 1, r.letters())
			require.Len(t, r.keys(r.set.Outputs("a")), 1)
		}
		require.Empty(t, r.ended)
	})
}

// Guarantee of recipes/batch: Stages.
func TestRunningStageIsCanceledAndReplaced(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.run()
		started := make(chan error, 100)
		first := r.stage("first", func(ctx context.Context, j *followUpJob) error {
			err := r.startAlbum(ctx, j)
			started <- err
			return err
		})
		r.runAgain(first, "file")
		require.NoError(t, <-started)
		r.runAgain(first, "corrected file")
		require.ErrorIs(t, <-started, batch.ErrBusy)
		old := r.followUp()
		require.True(t, old.Canceled)
		require.Equal(t, "file", old.Data)
		require.Len(t, r.keys("q/resize/i/"), 2)

		r.work(succeed)
		ended := r.followUp()
		require.NoError(t, ended.Err())
		require.Equal(t, "corrected file", ended.Data)
	})
}

// Each case reports the error of Start in a follow-up that is not that of a later run.
func TestStageIsReplacedOnlyByALaterRun(t *testing.T) {
	type stages struct {
		*rig
		first    *batch.Set[string]
		handler  queue.Handler[batch.Ended[string]]
		contexts chan context.Context // of the follow-ups
		started  chan error
	}
	for name, start := range map[string]func(stages) error{
		"another batch": func(s stages) error {
			check(s.first.Create(s.ctx, "day", "", addNothing))
			return <-s.started
		},
		"another set": func(s stages) error {
			s.runAgain(s.stage("other", s.handler), "")
			return <-s.started
		},
		"a retry": func(s stages) error {
			must(s.first.Retry(s.ctx, "night"))
			return <-s.started
		},
		"Create": func(s stages) error {
			<-s.contexts
			s.runAgain(s.first, "do not start")
			return s.set.Create(<-s.contexts, "a", "", addNothing)
		},
		"a job of a worker that the follow-up runs": func(s stages) error {
			<-s.contexts
			s.runAgain(s.first, "do not start")
			return s.set.Start(asOneJob(<-s.contexts), "a", "", addNothing)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				s := stages{rig: r, contexts: make(chan context.Context, 10), started: make(chan error, 10)}
				s.handler = func(ctx context.Context, j *followUpJob) error {
					s.contexts <- context.WithoutCancel(ctx)
					if j.Value.Data != "do not start" {
						s.started <- r.set.Start(ctx, "a", "", addNothing)
					}
					return nil
				}
				s.first = r.stage("first", s.handler)
				r.run()
				r.work(discardFirst)
				check(s.first.Create(r.ctx, "night", "", func(b *batch.Batch) error { return batch.AddAll(r.ctx, b, r.q, items(1)...) }))
				require.NoError(t, <-s.started)
				stage := r.finish("a").Status
				time.Sleep(time.Second)

				require.ErrorIs(t, start(s), batch.ErrExists)
				require.Equal(t, stage, must(r.set.Status(r.ctx, "a")))
			})
		})
	}
}

func TestHandlerOfAnEarlierRunLeavesTheLaterStage(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.run()
		contexts := make(chan context.Context, 10)
		first := r.stage("first", func(ctx context.Context, j *followUpJob) error {
			contexts <- context.WithoutCancel(ctx)
			return r.startAlbum(ctx, j)
		})
		r.runAgain(first, "file")
		earlier := <-contexts
		r.runAgain(first, "corrected file")
		require.ErrorIs(t, r.set.Start(earlier, "a", "file", addNothing), batch.ErrExists)
		require.False(t, must(r.set.Status(r.ctx, "a")).Canceled)
	})
}

func TestRedrivenFollowUpReplacesTheStage(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.run()
		first := r.stage("first", func(ctx context.Context, j *followUpJob) error {
			if err := r.startAlbum(ctx, j); err != nil {
				return queue.Discard(err)
			}
			return nil
		})
		r.runAgain(first, "file")
		require.NoError(t, first.Delete(r.ctx, "night"))
		require.NoError(t, first.Create(r.ctx, "night", "corrected file", addNothing))
		_, err := first.WaitFollowUp(r.ctx, "night")
		require.ErrorIs(t, err, queue.ErrDead)
		require.True(t, r.finish("a").Canceled)

		r.work(succeed)
		followUps := must(queue.Open[batch.Ended[string]](r.ctx, r.c, batch.FollowUpQueue("first")))
		require.Equal(t, 1, must(followUps.Redrive(r.ctx, queue.Filter{State: queue.Dead})))
		require.Equal(t, "corrected file", r.finish("a").Data)
	})
}

// The guide removes all stages before it runs the first again, so that no job of the old input is left meanwhile.
func TestRemovedStageIsStartedAgain(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.run()
		r.work(discardFirst)
		first := r.stage("first", r.startAlbum)
		r.runAgain(first, "file")
		r.finish("a")
		require.NoError(t, first.Delete(r.ctx, "night"))
		require.Equal(t, 1, r.letters())
		require.NoError(t, r.set.Delete(r.ctx, "a"))
		require.Zero(t, r.letters())

		r.runAgain(first, "corrected file")
		require.Equal(t, "corrected file", r.finish("a").Data)
	})
}
