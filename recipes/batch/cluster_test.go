package batch_test

import (
	"bytes"
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
)

func TestDeletedQueues(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.start("a", items(70)...)
		require.NoError(t, queue.Delete(r.ctx, r.c, "resize"))
		require.NoError(t, queue.Delete(r.ctx, r.c, "albums.done"))
		_, err := r.set.Wait(r.ctx, "a")
		require.ErrorIs(t, err, batch.ErrFailed)
		require.Equal(t, map[batch.Reason]int{batch.Removed: 70}, r.reasons("a"))
		r.run()
		require.Equal(t, "a", r.followUp().ID)

		r.start("b", items(2)...)
		r.work(succeed)
		require.Equal(t, counts{succeeded: 2}, countsOf(r.followUp().Status))
	})
}

func TestAddCreatesAQueueThatWasJustDeleted(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.start("a", items(1)...)
		require.NoError(t, queue.Delete(r.ctx, r.c, "resize"))
		r.start("b", items(2)...)
		jobs, err := queue.Open[[]byte](r.ctx, r.c, "resize", queue.MustExist())
		require.NoError(t, err)
		require.Equal(t, 2, must(jobs.Stats(r.ctx)).Ready)
	})
}

// snapshot returns a function that replaces the cluster by one with its present data.
func (r *rig) snapshot() (restore func()) {
	var saved bytes.Buffer
	must(r.c.Snapshot(r.ctx, &saved))
	return func() {
		require.NoError(r.t, r.member.Server.Stop(r.ctx))
		conf := r.member.Config()
		conf.DataDir += "-restored"
		must(server.Restore(server.RestoreConfig{
			SnapshotReader: &saved, Name: conf.Name, DataDir: conf.DataDir,
			InitialCluster: conf.InitialCluster, AdvertisePeerURLs: conf.ListenPeerURLs,
		}))
		r.member.Restart()
	}
}

// Guarantee of recipes/batch: One follow-up.
func TestRestoreDuringStartPreventsTheSeal(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.run()
		err := r.set.Start(r.ctx, "a", "data of a", func(b *batch.Batch) error {
			require.NoError(t, batch.AddAll(r.ctx, b, r.q, items(2)...))
			restore := r.snapshot()
			require.NoError(t, batch.AddAll(r.ctx, b, r.q, items(5)...))
			restore()
			return nil
		})
		require.ErrorIs(t, err, client.ErrClusterChanged)
		require.Equal(t, counts{pending: 2}, r.counts("a"))
		r.start("a", items(5)...)
		r.work(succeed)
		require.Equal(t, counts{succeeded: 5}, countsOf(r.followUp().Status))
	})
}

func TestWaitReportsABatchThatWasLostWithItsCluster(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		restore := r.snapshot()
		r.start("a", items(2)...)
		waited := make(chan error, 1)
		r.background(func(ctx context.Context) error {
			_, err := r.set.Wait(ctx, "a")
			waited <- err
			return nil
		})
		time.Sleep(time.Second)
		restore()
		require.ErrorIs(t, <-waited, batch.ErrNotFound)
	})
}

func TestWaitFollowUpOutlastsRetriesAndARestore(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.start("a", items(2)...)
		restore := r.snapshot()
		r.work(succeed)
		followUp := func(_ context.Context, j *queue.Job[batch.Ended[string]]) error {
			if j.Attempt == 1 {
				return queue.Retry(errCrash, 20*time.Second)
			}
			j.Tx().Put("published", nil)
			return nil
		}
		r.runWith(batch.FollowUp[string]{OnSuccess: followUp, OnFailure: followUp})
		time.AfterFunc(5*time.Second, restore)
		status := must(r.set.WaitFollowUp(r.ctx, "a"))
		require.Len(t, r.keys("published"), 1)
		require.Equal(t, status, must(r.set.WaitFollowUp(r.ctx, "a")))
	})
}

const smallQuota = 2 << 20

// endWhileFull checks that batches end without room for any other write.
func endWhileFull(t *testing.T, r *rig) {
	r.start("runs", items(100)...)
	delayed := items(100)
	with(delayed, queue.Delay(time.Hour))
	r.start("canceled", delayed...)
	fill := func() {
		var err error
		for i := 0; err == nil && i < 1000; i++ {
			_, err = r.c.Put(r.ctx, "fill/"+strconv.Itoa(i), make([]byte, 16<<10))
		}
		require.ErrorIs(t, err, client.ErrNoSpace)
	}
	fill()
	must(r.c.Put(client.WithReserve(r.ctx), "fill/reserve", make([]byte, 256<<10)))
	r.member.Elapse(15 * time.Second)
	require.ErrorIs(t, r.tryStart("new", items(1)...), client.ErrNoSpace)
	require.ErrorIs(t, r.tryStart("runs"), batch.ErrExists)

	r.run()
	r.work(succeed)
	require.Equal(t, counts{succeeded: 100}, countsOf(r.followUp().Status))
	require.NoError(t, r.set.Cancel(r.ctx, "canceled"))
	require.Equal(t, counts{failed: 100}, countsOf(r.followUp().Status))
}

func TestBatchesEndInAFullStore(t *testing.T) {
	inBubble(t, endWhileFull, withQuota(smallQuota))
}

func TestBatchesEndInAFullPrefix(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		time.Sleep(10 * time.Second) // until the cluster has its version
		require.NoError(t, r.member.Client().SetQuota(r.ctx, namespace, smallQuota))
		endWhileFull(t, r)
	})
}
