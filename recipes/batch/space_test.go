package batch_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
)

func withQuota(bytes int64) func(*server.Config) {
	return func(conf *server.Config) { conf.QuotaBytes = bytes }
}

// The workers keep up, so the queue stays small, and only the batch's keys grow.
func TestLargeBatchLeavesOtherQueuesTheirSpace(t *testing.T) {
	testrun.SkipBelow(t, testrun.Integration, "it runs jobs until their keys fill a quota")
	inBubble(t, func(t *testing.T, r *rig) {
		time.Sleep(10 * time.Second) // until the cluster has its version
		require.NoError(t, r.member.Client().SetQuota(r.ctx, namespace, smallQuota))
		r.work(succeed)
		r.run()
		err := r.set.Create(r.ctx, "a", "", func(b *batch.Batch) error {
			for round := range 1000 {
				jobs := items(5)
				for i := range jobs {
					jobs[i].Key = strconv.Itoa(5*round+i) + strings.Repeat("k", 1000)
				}
				if err := batch.AddAll(r.ctx, b, r.q, jobs...); err != nil {
					return err
				}
				time.Sleep(100 * time.Millisecond)
			}
			return nil
		})
		require.ErrorIs(t, err, client.ErrNoSpace)
		time.Sleep(15 * time.Second)

		mail := must(queue.Open[string](r.ctx, r.c, "mail"))
		for range 15 { // at 90 %, a queue may hold 1.25 % of the quota
			_, err := mail.Enqueue(r.ctx, strings.Repeat("x", 1000))
			require.NoError(t, err)
		}
	})
}

// failAll runs a batch whose jobs fail in each of their attempts, with different errors of a length.
func (r *rig) failAll(jobs, attempts, errorBytes int) {
	all := items(jobs)
	with(all, queue.Attempts(attempts))
	r.open(batch.AllowRetry())
	r.start("a", all...)
	r.run()
	r.work(func(_ context.Context, j *queue.Job[int]) error {
		text := strconv.Itoa(j.Attempt) + strings.Repeat("e", errorBytes-1)
		return queue.Retry(errors.New(text), time.Second)
	})
}

// The sizes are those of the guide. A dead letter keeps its last five attempts.
func TestQuotaUsedByAFailingBatch(t *testing.T) {
	const jobs = 100
	cases := map[int]int64{100: 2300, 1000: 5000}
	for errorBytes, bytesPerJob := range testrun.Sample(cases, 100) {
		t.Run(strconv.Itoa(errorBytes), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				time.Sleep(10 * time.Second) // until the cluster has its version
				admin := r.member.Client()
				require.NoError(t, admin.SetQuota(r.ctx, namespace, 1<<30))
				r.failAll(jobs, 6, errorBytes)
				require.Equal(t, jobs, r.followUp().Failed)
				require.InEpsilon(t, bytesPerJob, must(admin.Quotas(r.ctx))[0].Used/jobs, 0.1)
			})
		})
	}
}

// Without room for their dead letters, the jobs are repeated. The runbook advises Cancel.
func TestCancelEndsAFailingBatchThatHasNoRoom(t *testing.T) {
	testrun.SkipBelow(t, testrun.Integration, "it fails jobs until their dead letters fill a quota")
	const jobs = 800
	inBubble(t, func(t *testing.T, r *rig) {
		r.failAll(jobs, 1, 1000)
		time.Sleep(15 * time.Second)
		require.Positive(t, r.counts("a").pending)
		require.NoError(t, r.set.Cancel(r.ctx, "a"))
		require.Equal(t, counts{failed: jobs}, countsOf(r.followUp().Status))
	}, withQuota(smallQuota))
}
