//go:build integration

package careless

import (
	"context"
	"errors"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const followUpTimeout = 5 * time.Second

func followUpFailsOnce(fail func(*followUpJob) error) func(*batchRig) {
	return func(r *batchRig) {
		require.NoError(r, r.fill(r.addBoth))
		r.follow(func(j *followUpJob, call int) error {
			if call == 1 {
				return fail(j)
			}
			return nil
		})
		r.requireFollowUp(2)
	}
}

func editsItsBatch(j *followUpJob) error {
	clear(j.Payload)
	clear(j.Value.Data)
	j.Value.Failed = 1
	j.Tx().If(client.Exists("missing"))
	return nil
}

// followUpDiscards leaves a dead letter, which keeps the batch until it is redriven.
func followUpDiscards(r *batchRig) {
	require.NoError(r, r.fill(r.addBoth))
	r.follow(func(_ *followUpJob, call int) error {
		if call == 1 {
			return queue.Discard(errCareless)
		}
		return nil
	})
	r.member.Elapse(30 * time.Second)
	info, err := r.set.FollowUpJob(r.Context(), batchID)
	require.NoError(r, err)
	require.Equal(r, queue.Dead, info.State)
	require.Contains(r, r.logged(), errCareless.Error())

	followUps, err := queue.Open[batch.Ended[[]byte]](r.Context(), r.client, batch.FollowUpQueue(name))
	require.NoError(r, err)
	_, err = followUps.Dead().Redrive(r.Context(), info.ID)
	require.NoError(r, err)
	r.requireFollowUp(2)
}

// followUpHangs occupies the only handler of its Run, which must go on sweeping.
func followUpHangs(r *batchRig) {
	require.NoError(r, r.fill(r.addBoth))
	r.follow(func(*followUpJob, int) error {
		<-r.Context().Done()
		return nil
	})
	r.await("the follow-up", func() bool { return r.called(batchID, 0) > 0 })
	require.NoError(r, r.set.Start(r.Context(), "other", nil, r.addBoth))
	r.await("the other batch", func() bool { return r.status("other").Err() == nil })
}

func followUpUsesItsBatch(r *batchRig) {
	require.NoError(r, r.fill(r.addBoth))
	r.follow(func(j *followUpJob, _ int) error {
		assert.ErrorIs(r, r.add(r.set.Of(j.RawJob), "third"), batch.ErrNotFound)
		assert.ErrorIs(r, r.fill(r.addBoth), batch.ErrExists)
		assert.NoError(r, r.set.Cancel(r.Context(), batchID))
		_, err := r.set.Wait(r.Context(), batchID)
		return err
	})
	r.requireFollowUp(1)
}

// followUpWaitsForItself is freed by its timeout. The attempt fails, and the next one commits.
func followUpWaitsForItself(r *batchRig) {
	r.open(batch.WithFollowUpTimeout(followUpTimeout))
	require.NoError(r, r.fill(r.addBoth))
	r.followWith(func(ctx context.Context, _ *followUpJob, call int) error {
		if call > 1 {
			return nil
		}
		_, err := r.set.WaitFollowUp(ctx, batchID)
		assert.ErrorIs(r, context.Cause(ctx), queue.ErrTimeout)
		return err
	})
	r.requireFollowUp(2)
}

// followUpIgnoresItsTimeout hangs in its first call, and returns nil after the second has committed. The first call's Tx
// must not commit.
func followUpIgnoresItsTimeout(r *batchRig) {
	r.open(batch.WithFollowUpTimeout(followUpTimeout))
	require.NoError(r, r.fill(r.addBoth))
	hanging, release := context.WithCancel(r.Context())
	defer release()
	r.follow(func(_ *followUpJob, call int) error {
		if call == 1 {
			<-hanging.Done()
		}
		return nil
	})
	r.requireFollowUp(2)
	release()
	r.requireFollowUp(2)
}

func retryBatch(ctx context.Context, set *batchSet) error {
	_, err := set.Retry(ctx, batchID)
	return err
}

func deleteBatch(ctx context.Context, set *batchSet) error { return set.Delete(ctx, batchID) }

// followUpDeletesItsBatch tries to free its ID for the next batch. The batch has expired by then.
func followUpDeletesItsBatch(r *batchRig) {
	require.NoError(r, r.fill(r.addBoth))
	r.followWith(func(ctx context.Context, _ *followUpJob, _ int) error {
		assert.True(r, backoff.Sleep(ctx, 30*time.Second))
		assert.ErrorIs(r, deleteBatch(ctx, r.set), batch.ErrBusy)
		assert.ErrorIs(r, r.set.Create(ctx, batchID, nil, r.addBoth), batch.ErrExists)
		assert.NoError(r, retryBatch(ctx, r.set), "a succeeded batch is left alone")
		return nil
	})
	r.requireFollowUp(1)
}

// failWith runs a batch that fails once, with h as its OnFailure. That handler must commit once and leave the batch as it
// is, so that a later Retry succeeds.
func (r *batchRig) failWith(h func(ctx context.Context, call int) error) {
	r.open(batch.AllowRetry(), batch.WithKeep(time.Hour), batch.WithFollowUpTimeout(followUpTimeout))
	require.NoError(r, r.fill(func(b *batch.Batch) error { return errors.Join(r.add(b, first), r.add(b, diesOnce)) }))
	r.run(batch.FollowUp[[]byte]{
		OnSuccess: func(context.Context, *followUpJob) error {
			r.called("OnSuccess", 1)
			return nil
		},
		OnFailure: func(ctx context.Context, j *followUpJob) error {
			j.Tx().Put(effectKey, nil)
			return h(ctx, r.called("OnFailure", 1))
		},
	})
	r.await("OnFailure", func() bool { return r.commits() > 0 })
	r.member.Elapse(time.Second)
	require.True(r, r.status(batchID).Retryable)
	require.Equal(r, 1, r.called(diesOnce, 0))

	require.NoError(r, retryBatch(r.Context(), r.set))
	_, err := r.set.WaitFollowUp(r.Context(), batchID)
	require.NoError(r, err)
	require.Equal(r, 1, r.commits())
	require.Equal(r, []int{1, 2, 1}, []int{r.called(first, 0), r.called(diesOnce, 0), r.called("OnSuccess", 0)})
}

// onFailureCalls has an OnFailure that makes a call for which it must have finished. The call must not wait for that.
func onFailureCalls(call func(context.Context, *batchSet) error) func(*batchRig) {
	return func(r *batchRig) {
		r.failWith(func(ctx context.Context, _ int) error {
			assert.ErrorIs(r, call(ctx, r.set), batch.ErrBusy)
			assert.NoError(r, ctx.Err())
			return nil
		})
		require.Equal(r, 1, r.called("OnFailure", 0))
	}
}

// onFailureInsists repeats Retry until its timeout.
func onFailureInsists(r *batchRig) {
	r.failWith(func(ctx context.Context, call int) error {
		if call > 1 {
			return nil
		}
		for backoff.Sleep(ctx, time.Second) {
			assert.ErrorIs(r, retryBatch(r.Context(), r.set), batch.ErrBusy)
		}
		return context.Cause(ctx)
	})
	require.Equal(r, 2, r.called("OnFailure", 0))
}
