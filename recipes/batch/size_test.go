package batch_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// The sizes are those of the package's documentation.
func TestQuotaUsedByAJob(t *testing.T) {
	const jobs = 500
	inBubble(t, func(t *testing.T, r *rig) {
		time.Sleep(10 * time.Second) // until the cluster has its version
		admin := r.member.Client()
		require.NoError(t, admin.SetQuota(r.ctx, namespace, 1<<30))
		bytesPerJob := func() int64 { return must(admin.Quotas(r.ctx))[0].Used / jobs }

		r.run()
		err := r.set.Start(r.ctx, "a", "", func(b *batch.Batch) error {
			require.NoError(t, batch.AddAll(r.ctx, b, r.q, items(jobs)...))
			assert.InEpsilon(t, 800, bytesPerJob(), 0.1, "pending")

			stop := r.work(succeed)
			defer stop()
			time.Sleep(time.Minute)
			require.Equal(t, counts{succeeded: jobs}, r.counts("a"))
			assert.InEpsilon(t, 300, bytesPerJob(), 0.1, "succeeded")
			return nil
		})
		require.NoError(t, err)
		r.followUp()

		stop := r.work(func(context.Context, *queue.Job[int]) error {
			return queue.Discard(errors.New(strings.Repeat("x", 1000)))
		})
		r.start("b", items(jobs)...)
		require.Equal(t, jobs, r.followUp().Failed)
		stop()
		require.NoError(t, queue.Delete(r.ctx, r.c, "resize")) // with its dead letters
		assert.InEpsilon(t, 700, bytesPerJob(), 0.1, "failed")
	})
}
