package batch_test

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// writingOutput returns h with an output for each success. Its name is that of a pending job.
func (r *rig) writingOutput(h queue.Handler[int]) queue.Handler[int] {
	set := r.set
	return func(ctx context.Context, j *queue.Job[int]) error {
		j.Tx().Put(set.Outputs(set.Of(j.RawJob).ID())+"p/resize+"+strconv.Itoa(j.Value), []byte("output"))
		return h(ctx, j)
	}
}

// Guarantee of recipes/batch: No remains.
func TestOutputsLastAsLongAsTheirBatch(t *testing.T) {
	for name, remove := range map[string]func(*rig){
		"Delete": func(r *rig) { require.NoError(r.t, r.set.Delete(r.ctx, "a")) },
		"Run": func(r *rig) {
			r.run()
			r.member.Elapse(70 * time.Second)
		},
		"Create": func(r *rig) {
			r.member.Elapse(70 * time.Second)
			require.NoError(r.t, r.create("a", ""))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.open(batch.AllowRetry(), batch.WithKeep(time.Minute))
				o := &outage{}
				r.work(r.writingOutput(o.handle))
				r.startHalf("a/o", 2) // its keys must not count as outputs of "a"
				stop := r.run()
				r.start("a", items(4)...)
				require.Equal(t, counts{succeeded: 2, failed: 2}, countsOf(r.finish("a").Status))
				require.Len(t, r.keys(r.set.Outputs("a")), 2)

				o.repaired.Store(true)
				must(r.set.Retry(r.ctx, "a"))
				require.Equal(t, counts{succeeded: 4}, countsOf(r.finish("a").Status))
				require.Len(t, r.keys(r.set.Outputs("a")), 4)
				stop()

				remove(r)
				require.Empty(t, r.keys(r.set.Outputs("a")))
				require.Len(t, r.keys(r.set.Outputs("a/o")), 1)
			})
		})
	}
}

// Guarantee of recipes/batch: No remains.
func TestJobThatOutlivesItsBatchLeavesNoOutput(t *testing.T) {
	for name, begin := range map[string]func(*rig, queue.Handler[int]){
		"canceled": func(r *rig, h queue.Handler[int]) {
			r.work(h)
			r.member.Elapse(time.Second)
			require.NoError(r.t, r.set.Cancel(r.ctx, "a"))
			r.finish("a")
		},
		"redriven": func(r *rig, h queue.Handler[int]) {
			stop := r.work(discardFirst)
			r.finish("a")
			stop()
			r.work(h)
			must(r.q.Redrive(r.ctx, queue.Filter{State: queue.Dead}))
			r.member.Elapse(time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.run()
				r.start("a", items(1)...)
				deleted := make(chan struct{})
				begin(r, r.writingOutput(func(context.Context, *queue.Job[int]) error {
					deleted <- struct{}{}
					return nil
				}))
				require.NoError(t, r.set.Delete(r.ctx, "a"))
				<-deleted
				time.Sleep(time.Second)
				r.requireNoRemains()
			})
		})
	}
}

func TestBatchStartsWithoutStrayOutputs(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		must(r.c.Put(r.ctx, r.set.Outputs("a")+"stray", nil))
		r.startHalf("a", 1)
		require.Empty(t, r.keys(r.set.Outputs("a")))

		must(r.c.Put(r.ctx, r.set.Outputs("a")+"own", nil))
		require.NoError(t, r.create("a", "first data"))
		require.Len(t, r.keys(r.set.Outputs("a")), 1, "after a call that continues the batch")
	})
}
