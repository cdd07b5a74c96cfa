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

	"github.com/latchkey-go/latchkey/client"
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
}

func TestCarelessBatches(t *testing.T) {
	for call, rows := range batchRows {
		for _, row := range sample(0, rows) {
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
)

type followUpJob = queue.Job[batch.Ended[[]byte]]

// batchRig is a process with a set, and a worker that counts its calls.
type batchRig struct {
	*process
	set *batch.Set[[]byte]
	// produce is Start or Create, and ifSealed is what that call returns for a sealed batch.
	produce  func(ctx context.Context, id string, data []byte, fill func(*batch.Batch) error) error
	ifSealed error
}

func newBatchRig(t *testing.T, call string) *batchRig {
	p := newRig(t, way{consume: runQueue}).driver
	p.start(func(_ context.Context, d *delivery) error {
		p.called(string(d.value), 1)
		return nil
	})
	set, err := batch.Open[[]byte](t.Context(), p.client, name, batch.WithSealTimeout(sealTimeout), batch.WithKeep(time.Second))
	require.NoError(t, err)
	if call == "Set.Create" {
		return &batchRig{process: p, set: set, produce: set.Create, ifSealed: batch.ErrExists}
	}
	return &batchRig{process: p, set: set, produce: set.Start}
}

func (r *batchRig) fill(f func(*batch.Batch) error) error {
	return r.produce(r.Context(), batchID, []byte(batchData), f)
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
	followUp := batch.FollowUp[[]byte]{
		OnSuccess: func(_ context.Context, j *followUpJob) error {
			if j.Value.ID != batchID {
				return nil
			}
			assert.Equal(r, batchData, string(j.Value.Data))
			assert.Equal(r, 2, j.Value.Succeeded)
			j.Tx().Put(effectKey, nil)
			return h(j, r.called(batchID, 1))
		},
		OnFailure: func(_ context.Context, j *followUpJob) error {
			r.Errorf("the batch has failed: %+v", j.Value)
			return nil
		},
	}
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

func fillReusesBuffers(r *batchRig) {
	data := []byte(batchData)
	require.NoError(r, r.produce(r.Context(), batchID, data, func(b *batch.Batch) error {
		clear(data)
		buffer := make([]byte, 0, len(second))
		for _, value := range []string{first, second} {
			buffer = append(buffer[:0], value...)
			require.NoError(r, batch.Add(r.Context(), b, r.queue, value, buffer))
			clear(buffer)
		}
		return nil
	}))
	require.ErrorIs(r, r.fill(func(*batch.Batch) error { return errCareless }), r.ifSealed) // the function is not called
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
	require.ErrorIs(r, err, r.ifSealed)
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
		assert.NoError(r, r.fill(r.addBoth))
		assert.NoError(r, r.set.Cancel(r.Context(), batchID))
		_, err := r.set.Wait(r.Context(), batchID)
		return err
	})
	r.requireFollowUp(1)
}
