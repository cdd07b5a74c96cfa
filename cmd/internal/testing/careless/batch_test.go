//go:build integration

package careless

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

type batchRow struct {
	name string
	test func(*batchRig)
}

// batchRows are the careless functions, by the call that runs them. Follow-ups are no column of the handlers' table,
// which needs ordered deliveries and its own number of attempts.
var batchRows = map[string][]batchRow{
	"Set.Start":  fillRows,
	"Set.Create": fillRows,
	"Set.Run": {
		{"fails", followUpFailsOnce(func(*followUpJob) error { return errCareless })},
		{"panics", followUpFailsOnce(func(*followUpJob) error { panic(errCareless) })},
		{"calls Goexit", followUpFailsOnce(func(*followUpJob) error { runtime.Goexit(); return nil })},
		{"returns a typed nil", followUpFailsOnce(func(*followUpJob) error { return (*nilError)(nil) })},
		{"returns queue.Snooze", followUpFailsOnce(func(*followUpJob) error { return queue.Snooze(time.Second) })},
		{"edits its input and has a conflict", followUpFailsOnce(editsItsBatch)},
		{"returns queue.Discard", followUpDiscards},
		{"hangs", followUpHangs},
		{"uses its ended batch", followUpUsesItsBatch},
		{"waits for itself until its timeout", followUpWaitsForItself},
		{"ignores its timeout", followUpIgnoresItsTimeout},
		{"deletes its batch", followUpDeletesItsBatch},
		{"retries its batch in OnFailure", onFailureCalls(retryBatch)},
		{"deletes its batch in OnFailure", onFailureCalls(deleteBatch)},
		{"retries its batch until that succeeds", onFailureInsists},
	},
}

var fillRows = []batchRow{
	{"fails", fillEndsBadly(func(*batchRig, *batch.Batch) error { return errCareless })},
	{"panics", fillEndsBadly(func(*batchRig, *batch.Batch) error { panic(errCareless) })},
	{"calls Goexit", fillEndsBadly(func(*batchRig, *batch.Batch) error { runtime.Goexit(); return nil })},
	{"returns a typed nil", fillEndsBadly(func(*batchRig, *batch.Batch) error { return (*nilError)(nil) })},
	{"returns another batch's error", fillEndsBadly(addsToASealedBatch)},
	{"ignores a bad key", fillEndsBadly(ignoresAdd("", nil))},
	{"ignores a job that is too large", fillEndsBadly(ignoresAdd(second, make([]byte, 2<<20)))},
	{"ignores a canceled Add", fillEndsBadly(ignoresACanceledAdd)},
	{"reuses its buffers", fillReusesBuffers},
	{"adds each job from many goroutines", fillAddsConcurrently},
	{"does not wait for its goroutines", fillLeavesGoroutines},
	{"calls itself", fillCallsItself},
	{"cancels its batch", fillCancels},
	{"hangs", fillHangs},
	{"skips another key", fillEndsBadly(skipsInstead(name, first))},
	{"skips in another queue", fillEndsBadly(skipsInstead("other", second))},
	{"swaps the arguments of Skip", fillEndsBadly(skipsInstead(second, name))},
	{"skips before Add fails", fillEndsBadly(skipsTooEarly)},
	{"skips one job of a failed AddAll", fillEndsBadly(skipsOneOfAll)},
	{"skips the jobs that it has added", fillSkipsAddedJobs},
	{"skips and then fails", fillEndsBadly(skipsAndFails)},
	{"keeps its Batch", fillKeepsItsBatch},
	{"keeps its Batch until the ID is used again", fillKeepsADeletedBatch},
	{"retries and deletes its batch", fillRetriesAndDeletes},
}

// Guarantee of recipes/batch: Follow-ups in order.
func TestCarelessBatches(t *testing.T) {
	for call, rows := range batchRows {
		for _, row := range rows {
			t.Run(row.name+"/"+call, func(t *testing.T) {
				t.Parallel()
				bubble.Test(t, func(t *testing.T) { row.test(newBatchRig(t, call)) })
			})
		}
	}
}

const (
	batchID     = "id"
	batchData   = "data"
	sealTimeout = 20 * time.Second
	// diesOnce is a job that succeeds only after a redrive.
	diesOnce = "dies once"
)

type (
	batchSet    = batch.Set[[]byte]
	followUpJob = queue.Job[batch.Ended[[]byte]]
)

// batchRig is a process with a set, and a worker that counts its calls.
type batchRig struct {
	*process
	set *batchSet
	// produce is Start or Create.
	produce func(s *batchSet, ctx context.Context, id string, data []byte, fill func(*batch.Batch) error) error
}

func newBatchRig(t *testing.T, call string) *batchRig {
	p := newRig(t, way{consume: runQueue}).driver
	p.start(func(_ context.Context, d *delivery) error {
		calls := p.called(string(d.value), 1)
		if string(d.value) == diesOnce && calls == 1 {
			return queue.Discard(errCareless)
		}
		return nil
	})
	r := &batchRig{process: p, produce: (*batchSet).Start}
	if call == "Set.Create" {
		r.produce = (*batchSet).Create
	}
	r.open()
	return r
}

// open replaces the set by one with further options.
func (r *batchRig) open(opts ...batch.Option) {
	opts = append([]batch.Option{batch.WithSealTimeout(sealTimeout), batch.WithKeep(time.Second)}, opts...)
	set, err := batch.Open[[]byte](r.Context(), r.client, name, opts...)
	require.NoError(r, err)
	r.set = set
}

func (r *batchRig) fill(f func(*batch.Batch) error) error {
	return r.produce(r.set, r.Context(), batchID, []byte(batchData), f)
}

func (r *batchRig) add(b *batch.Batch, value string) error {
	return batch.Add(r.Context(), b, r.queue, value, []byte(value))
}

func (r *batchRig) addBoth(b *batch.Batch) error {
	return errors.Join(r.add(b, first), r.add(b, second))
}

func (r *batchRig) status(id string) batch.Status {
	status, err := r.set.Status(r.Context(), id)
	require.NoError(r, err)
	return status
}

// follow runs the set. The follow-up checks what it gets, stages the effect, and calls h.
func (r *batchRig) follow(h func(j *followUpJob, call int) error) {
	r.followWith(func(_ context.Context, j *followUpJob, call int) error { return h(j, call) })
}

// followWith is follow for a function that uses the handler's context.
func (r *batchRig) followWith(h func(ctx context.Context, j *followUpJob, call int) error) {
	r.run(batch.FollowUp[[]byte]{
		OnSuccess: func(ctx context.Context, j *followUpJob) error {
			if j.Value.ID != batchID {
				return nil
			}
			assert.Equal(r, batchData, string(j.Value.Data))
			assert.Equal(r, 2, j.Value.Succeeded)
			j.Tx().Put(effectKey, nil)
			return h(ctx, j, r.called(batchID, 1))
		},
		OnFailure: func(_ context.Context, j *followUpJob) error {
			r.Errorf("the batch has failed: %+v", j.Value)
			return nil
		},
	})
}

func (r *batchRig) run(followUp batch.FollowUp[[]byte]) {
	r.background(func(ctx context.Context) { assert.NoError(r, r.set.Run(ctx, followUp, queue.WithConcurrency(1))) })
}

// requireFollowUp requires that both jobs have run once, and that the follow-up commits once.
func (r *batchRig) requireFollowUp(calls int) {
	r.await("the follow-up", func() bool { return r.commits() > 0 })
	r.member.Elapse(time.Second)
	require.Equal(r, outcome{calls: calls, commits: 1}, outcome{calls: r.called(batchID, 0), commits: r.commits()})
	require.Equal(r, []int{1, 1}, []int{r.called(first, 0), r.called(second, 0)})
}

// requireSuccess starts the batch with f, and runs a careful follow-up.
func (r *batchRig) requireSuccess(f func(*batch.Batch) error) {
	require.NoError(r, r.fill(f))
	r.requireCarefulFollowUp()
}

func (r *batchRig) requireCarefulFollowUp() {
	r.follow(func(*followUpJob, int) error { return nil })
	r.requireFollowUp(1)
}

// fillEndsBadly calls end after the first job. The batch must stay unsealed, so that another call adds the second.
func fillEndsBadly(end func(*batchRig, *batch.Batch) error) func(*batchRig) {
	return func(r *batchRig) {
		var producer sync.WaitGroup
		producer.Go(func() {
			defer func() {
				if v := recover(); v != nil {
					assert.Equal(r, errCareless, v)
				}
			}()
			assert.Error(r, r.fill(func(b *batch.Batch) error {
				assert.NoError(r, r.add(b, first))
				return end(r, b)
			}))
		})
		producer.Wait()
		require.False(r, r.status(batchID).Sealed)
		r.requireSuccess(r.addBoth)
	}
}

func addsToASealedBatch(r *batchRig, _ *batch.Batch) error {
	var kept *batch.Batch
	assert.NoError(r, r.set.Start(r.Context(), "other", nil, func(b *batch.Batch) error {
		kept = b
		return nil
	}))
	err := r.add(kept, second)
	assert.ErrorIs(r, err, batch.ErrClosed)
	return err
}

func ignoresAdd(key string, value []byte) func(*batchRig, *batch.Batch) error {
	return func(r *batchRig, b *batch.Batch) error {
		_ = batch.Add(r.Context(), b, r.queue, key, value)
		return r.add(b, first)
	}
}

func ignoresACanceledAdd(r *batchRig, b *batch.Batch) error {
	ctx, cancel := context.WithCancel(r.Context())
	cancel()
	_ = batch.Add(ctx, b, r.queue, second, []byte(second))
	return nil
}

// skipsInstead calls Skip for another job than the one that Add has refused.
func skipsInstead(queue, key string) func(*batchRig, *batch.Batch) error {
	return func(r *batchRig, open *batch.Batch) error {
		defer open.Skip(queue, key)
		return ignoresACanceledAdd(r, open)
	}
}

func skipsTooEarly(r *batchRig, open *batch.Batch) error {
	open.Skip(name, second)
	return ignoresACanceledAdd(r, open)
}

// skipsOneOfAll skips the job with the bad key, although AddAll has left out the other one too.
func skipsOneOfAll(r *batchRig, open *batch.Batch) error {
	err := batch.AddAll(r.Context(), open, r.queue, batch.Item[[]byte]{}, batch.Item[[]byte]{Key: second, Value: []byte(second)})
	assert.ErrorIs(r, err, batch.ErrInvalid)
	open.Skip(name, "")
	return nil
}

func skipsAndFails(r *batchRig, open *batch.Batch) error {
	err := batch.Add(r.Context(), open, r.queue, "", nil)
	open.Skip(name, "")
	return err
}

func fillSkipsAddedJobs(r *batchRig) {
	r.requireSuccess(func(open *batch.Batch) error {
		open.Skip(name, first)
		defer open.Skip(name, second)
		return r.addBoth(open)
	})
}

// fillAndKeep seals the batch with both jobs, and returns the Batch that its function got.
func (r *batchRig) fillAndKeep() (kept *batch.Batch) {
	require.NoError(r, r.fill(func(b *batch.Batch) error {
		kept = b
		return r.addBoth(b)
	}))
	return kept
}

func fillKeepsItsBatch(r *batchRig) {
	kept := r.fillAndKeep()
	require.ErrorIs(r, r.add(kept, "third"), batch.ErrClosed)
	kept.Skip(name, first)
	r.requireCarefulFollowUp()
	require.ErrorIs(r, r.add(kept, "third"), batch.ErrClosed)
	require.Zero(r, r.called("third", 0))
}

// fillKeepsADeletedBatch uses the old Batch while a later batch with its ID takes jobs.
func fillKeepsADeletedBatch(r *batchRig) {
	r.open(batch.WithKeep(time.Hour))
	kept := r.fillAndKeep()
	r.requireCarefulFollowUp()
	require.NoError(r, r.set.Delete(r.Context(), batchID))
	require.ErrorIs(r, r.add(kept, "third"), batch.ErrNotFound)
	require.NoError(r, r.fill(func(b *batch.Batch) error {
		require.ErrorIs(r, r.add(kept, "third"), batch.ErrClosed)
		return r.addBoth(b)
	}))
	r.await("the later follow-up", func() bool { return r.commits() == 2 })
	require.Zero(r, r.called("third", 0))
}

func fillRetriesAndDeletes(r *batchRig) {
	r.open(batch.AllowRetry())
	r.requireSuccess(func(b *batch.Batch) error {
		require.NoError(r, r.add(b, first))
		require.ErrorIs(r, retryBatch(r.Context(), r.set), batch.ErrBusy)
		require.ErrorIs(r, deleteBatch(r.Context(), r.set), batch.ErrBusy)
		require.False(r, r.status(batchID).Sealed)
		return r.add(b, second)
	})
}

func fillReusesBuffers(r *batchRig) {
	data := []byte(batchData)
	require.NoError(r, r.produce(r.set, r.Context(), batchID, data, func(b *batch.Batch) error {
		clear(data)
		buffer := make([]byte, 0, len(second))
		for _, value := range []string{first, second} {
			buffer = append(buffer[:0], value...)
			require.NoError(r, batch.Add(r.Context(), b, r.queue, value, buffer))
			clear(buffer)
		}
		return nil
	}))
	require.ErrorIs(r, r.fill(func(*batch.Batch) error { return errCareless }), batch.ErrExists) // the function is not called
	r.requireCarefulFollowUp()
}

func fillAddsConcurrently(r *batchRig) {
	r.requireSuccess(func(b *batch.Batch) error {
		var adding sync.WaitGroup
		for range 10 {
			adding.Go(func() { assert.NoError(r, r.addBoth(b)) })
		}
		adding.Wait()
		return nil
	})
}

// fillLeavesGoroutines has calls of Add that race with the seal. Each job is either refused, or run and counted.
func fillLeavesGoroutines(r *batchRig) {
	var adding sync.WaitGroup
	require.NoError(r, r.fill(func(b *batch.Batch) error {
		for i := range 20 {
			adding.Go(func() {
				err := batch.Add(r.Context(), b, r.queue, fmt.Sprint(i), []byte("run"))
				if err != nil {
					assert.ErrorIs(r, err, batch.ErrClosed)
					return
				}
				r.called("added", 1)
			})
		}
		return nil
	}))
	status, err := r.set.Wait(r.Context(), batchID)
	require.NoError(r, err)
	adding.Wait()
	r.member.Elapse(time.Second)
	require.Equal(r, r.called("added", 0), status.Succeeded)
	require.Equal(r, r.called("run", 0), status.Succeeded)
}

func fillCallsItself(r *batchRig) {
	err := r.fill(func(b *batch.Batch) error {
		require.NoError(r, r.fill(r.addBoth))
		return r.addBoth(b)
	})
	require.ErrorIs(r, err, batch.ErrExists)
	r.requireCarefulFollowUp()
}

func fillCancels(r *batchRig) {
	require.ErrorIs(r, r.fill(func(*batch.Batch) error { return r.set.Cancel(r.Context(), batchID) }), batch.ErrClosed)
	status, err := r.set.Wait(r.Context(), batchID)
	require.ErrorIs(r, err, batch.ErrFailed)
	require.True(r, status.Canceled)
}

// fillHangs waits for its own batch, which ends only by being abandoned.
func fillHangs(r *batchRig) {
	require.ErrorIs(r, r.fill(func(b *batch.Batch) error {
		require.NoError(r, r.add(b, first))
		_, _ = r.set.Wait(r.Context(), batchID)
		return nil
	}), batch.ErrClosed)
	status := r.status(batchID)
	require.True(r, status.Abandoned)
	require.Equal(r, 1, status.Succeeded)
	require.Contains(r, r.logged(), "batch was abandoned")
}
