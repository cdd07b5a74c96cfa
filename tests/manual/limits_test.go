//go:build integration

package manual

import (
	"context"
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/counter"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// probe tries a size or a count. It returns nil if that is accepted.
type probe func(n int) error

// limitProbes has the probes for rows of the reference, by their subject. A row has one for each of its leading numbers.
type limitProbes map[string][]probe

var statedNumber = regexp.MustCompile(`(\d+(?:,\d{3})*)( [KM]iB)?`)

func TestStatedLimitsAreExact(t *testing.T) {
	reference, err := os.ReadFile(root + "/docs/reference.md")
	require.NoError(t, err)
	units := map[string]int{"": 1, " KiB": 1 << 10, " MiB": 1 << 20}
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		for _, rows := range []limitProbes{queueProbes(t, c), batchProbes(t, c), otherProbes(t, c)} {
			for subject, probes := range rows {
				_, rest, found := strings.Cut(string(reference), "\n| "+subject+" | ")
				require.True(t, found, subject)
				for i, number := range statedNumber.FindAllStringSubmatch(rest, len(probes)) {
					limit, err := strconv.Atoi(strings.ReplaceAll(number[1], ",", ""))
					require.NoError(t, err)
					limit *= units[number[2]]
					require.NoError(t, probes[i](limit), subject)
					require.Error(t, probes[i](limit+1), subject)
				}
			}
		}
	})
}

func errorOf[T any](_ T, err error) error { return err }

func textOf(bytes int) string { return strings.Repeat("x", bytes) }

func jsonOf(bytes int) json.RawMessage { return json.RawMessage(`"` + textOf(bytes-2) + `"`) }

func namesOf(n int) (names []string) {
	for i := range n {
		names = append(names, "n"+strconv.Itoa(i))
	}
	return names
}

// waitsASecond returns nil if a wait has lasted that long, instead of being refused.
func waitsASecond(t *testing.T, wait func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := wait(ctx); ctx.Err() == nil {
		return err
	}
	return nil
}

func queueProbes(t *testing.T, c *client.Client) limitProbes {
	type item = queue.Item[[]byte]
	ctx := t.Context()
	q, err := queue.Open[[]byte](ctx, c, "q", queue.WithCodec(client.Raw()))
	require.NoError(t, err)
	idle, err := queue.Open[int](ctx, c, "idle")
	require.NoError(t, err)
	run := func(opt queue.RunOption) error {
		return waitsASecond(t, func(ctx context.Context) error {
			return idle.Run(ctx, func(context.Context, *queue.Job[int]) error { return nil }, opt)
		})
	}
	job := queue.NewJob(0)
	return limitProbes{
		"a queue": {
			func(n int) error { return errorOf(queue.Open[int](ctx, c, "s"+strconv.Itoa(n), queue.WithShards(n))) },
			func(n int) error {
				return errorOf(queue.Open[int](ctx, c, "p"+strconv.Itoa(n), queue.WithPriorities(n)))
			},
		},
		"a job's payload and headers": {func(n int) error { return errorOf(q.Enqueue(ctx, make([]byte, n-2), queue.Header("a", "b"))) }},
		"a job's headers":             {func(n int) error { return errorOf(q.Enqueue(ctx, nil, queue.Header("a", textOf(n-1)))) }},
		"a job's result":              {func(n int) error { return job.SetResult(jsonOf(n)) }},
		"a job's progress":            {func(n int) error { return job.SetProgress(jsonOf(n)) }},
		"nesting in a result, in progress or in a batch's data": {func(n int) error {
			return job.SetProgress(json.RawMessage(strings.Repeat("[", n) + strings.Repeat("]", n)))
		}},
		"jobs in one `EnqueueBatch`": {func(n int) error { return errorOf(q.EnqueueBatch(ctx, make([]item, n)...)) }},
		"the size of one `EnqueueBatch`": {func(n int) error {
			return errorOf(q.EnqueueBatch(ctx, item{}, item{Value: make([]byte, n-2*256)}))
		}},
		"the name of a job group": {func(n int) error { return errorOf(q.Enqueue(ctx, nil, queue.Group(textOf(n)))) }},
		"the name of a tenant":    {func(n int) error { return errorOf(q.Enqueue(ctx, nil, queue.Tenant(textOf(n)))) }},
		"a worker": {
			func(n int) error { return run(queue.WithConcurrency(n)) },
			func(n int) error { return run(queue.WithPrefetch(n)) },
		},
	}
}

func batchProbes(t *testing.T, c *client.Client) limitProbes {
	ctx := t.Context()
	set, err := batch.Open[json.RawMessage](ctx, c, "set")
	require.NoError(t, err)
	empty := func(*batch.Batch) error { return nil }
	return limitProbes{
		"the name of a set of batches":                 {func(n int) error { return errorOf(batch.Open[int](ctx, c, textOf(n))) }},
		"a batch's ID, or the key of a job in a batch": {func(n int) error { return set.Create(ctx, textOf(n), jsonOf(2), empty) }},
		"a batch's data":                               {func(n int) error { return set.Create(ctx, strconv.Itoa(n), jsonOf(n), empty) }},
	}
}

func otherProbes(t *testing.T, c *client.Client) limitProbes {
	ctx := t.Context()
	topic, err := pubsub.Open[[]byte](ctx, c, "t", pubsub.Unlimited(), pubsub.WithCodec(client.Raw()))
	require.NoError(t, err)
	return limitProbes{
		"a message's value, key and headers": {func(n int) error {
			return errorOf(topic.Publish(ctx, make([]byte, n-3-10), pubsub.Key("k"), pubsub.WithHeader("a", "b")))
		}},
		"a topic": {func(n int) error {
			return errorOf(pubsub.Open[int](ctx, c, strconv.Itoa(n), pubsub.Unlimited(), pubsub.WithPartitions(n)))
		}},
		"locks acquired together": {func(n int) error {
			return lock.DoAll(ctx, c, namesOf(n), func(context.Context, *lock.HeldSet) error { return nil })
		}},
		"parties of a barrier": {func(n int) error {
			return waitsASecond(t, func(ctx context.Context) error { return errorOf(barrier.NewDouble(c, strconv.Itoa(n), n).Enter(ctx)) })
		}},
		"ids that a sequence reserves at once": {func(n int) error { return errorOf(counter.NewSequence(c, "ids", int64(n)).Next(ctx)) }},
		"comparisons in a transaction, or operations in each branch": {func(n int) error {
			return errorOf(c.Txn().Then(slices.Repeat([]client.Op{client.OpGet("k")}, n)...).Commit(ctx))
		}},
	}
}
