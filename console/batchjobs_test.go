package console

// These test package batchjobs, which has no test binary of its own because it would have to link a server.

import (
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/batchjobs"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/names"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// startInQueues starts a batch with jobs in several queues, given their keys by queue.
func startInQueues(t *testing.T, c *client.Client, name, id string, keys map[string][]string) {
	ctx := t.Context()
	set, err := batch.Open[string](ctx, c, name)
	require.NoError(t, err)
	require.NoError(t, set.Create(ctx, id, "", func(b *batch.Batch) error {
		for name, keys := range keys {
			q, err := queue.Open[string](ctx, c, name, queue.WithShards(1))
			require.NoError(t, err)
			for _, key := range keys {
				require.NoError(t, batch.Add(ctx, b, q, key, ""))
			}
		}
		return nil
	}))
}

func TestPendingJobsOfABatchByQueue(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, root := t.Context(), servertest.One(t).Client()
		c := root.Namespace("shop/")
		longKey, longQueue := strings.Repeat("k", 300), strings.Repeat("z", 140)
		const set = "eu/a+b~"
		id := "may/+~" + strings.Repeat("é", 100)
		want := map[string][]string{
			"a":       {"1", "2", "3"},
			"a+b":     {"+", "~"},
			"a-b":     {"\xff\x00", "short", longKey},
			"a~":      {"b+c"},
			longQueue: {"short", longKey, longKey + "2"}, // only the first name is not cut
		}
		startInQueues(t, c, set, id, want)
		startInQueues(t, c, set, id+"2", map[string][]string{"a": {"of another batch"}})
		startInQueues(t, root, set, id, map[string][]string{"a": {"of the root"}})
		reader := batchjobs.Reader{Client: c, Join: names.Join}

		queues, more, err := reader.Pending(ctx, set, id, len(want), 3)
		require.NoError(t, err)
		require.False(t, more)
		require.Len(t, queues, len(want))
		for _, q := range queues {
			require.Equal(t, len(want[q.Name]), q.Pending, q.Name)
			jobs, err := queue.Open[string](ctx, c, q.Name)
			require.NoError(t, err)
			var keys []string
			for _, job := range q.First {
				keys = append(keys, job.Key)
				require.Equal(t, q.Name, job.Queue)
				_, err := jobs.Get(ctx, queue.ID(job.ID))
				require.NoError(t, err)
			}
			require.ElementsMatch(t, want[q.Name], keys)
		}

		for _, queuesMax := range []int{1, len(want) - 1, len(want)} {
			queues, more, err = reader.Pending(ctx, set, id, queuesMax, 1)
			require.NoError(t, err)
			require.Equal(t, queuesMax < len(want), more)
			require.Len(t, queues, queuesMax)
			for _, q := range queues {
				require.Equal(t, len(want[q.Name]), q.Pending, q.Name)
				require.Len(t, q.First, 1)
			}
		}

		queues, more, err = reader.Pending(ctx, set, "may", 1, 1)
		require.NoError(t, err)
		require.False(t, more)
		require.Empty(t, queues, "there is no such batch")
	})
}

func TestBatchOfAJob(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, root := t.Context(), servertest.One(t).Client()
		c := root.Namespace("shop/")
		want := batchjobs.Batch{Set: "eu/a+b~" + strings.Repeat("é", 50), ID: "may/%2F+~ " + strings.Repeat("é", 100)}
		r := newBatchRig(t, c, want.Set)
		r.start("other") // keeps the set
		r.start(want.ID, "a.jpg")
		var header map[string]string
		for job, err := range r.photos.Items(ctx, queue.Filter{State: queue.Ready}) {
			require.NoError(t, err)
			header = job.Header
		}
		found := func(c *client.Client, header map[string]string) bool {
			b, found, err := batchjobs.Reader{Client: c, Join: names.Join}.Of(ctx, header)
			require.NoError(t, err)
			require.Equal(t, found, b == want)
			return found
		}
		require.True(t, found(c, header), "the batch is open")
		require.False(t, found(root, header), "the batch is in another namespace")
		require.False(t, found(c, nil))
		for _, foreign := range []string{"mine", "//", "a/b/%zz", "a/b/c/d"} {
			require.False(t, found(c, map[string]string{layout.BatchJobHeader: foreign}), foreign)
		}

		r.finish(queue.Discard(errors.New("no JPEG")))
		r.settle(want.ID)
		require.True(t, found(c, header), "the batch has ended")
		require.NoError(t, r.set.Delete(ctx, want.ID))
		require.False(t, found(c, header), "the batch was deleted")
		r.start(want.ID, "a.jpg")
		require.False(t, found(c, header), "a later batch has the ID")
	})
}
