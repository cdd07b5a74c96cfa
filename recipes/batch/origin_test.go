package batch_test

import (
	"context"
	"encoding/json"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/internal/origin"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

type jobName string

func (n jobName) String() string { return string(n) }

// asOneJob returns a context with which all calls are attempts of one job.
func asOneJob(ctx context.Context) context.Context { return origin.With(ctx, "test", jobName("job")) }

// startNight starts the batch "night" with one job, which no worker runs.
func (r *rig) startNight(ctx context.Context) error {
	return r.set.Start(ctx, "night", "", func(b *batch.Batch) error { return batch.AddAll(ctx, b, r.q, items(1)...) })
}

func TestStartSkipsOnlyForTheSameJob(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		nights := must(queue.Open[int](r.ctx, r.c, "nights", queue.WithMaxAttempts(2)))
		started := make(chan error, 10)
		r.background(func(ctx context.Context) error {
			return nights.Run(ctx, func(ctx context.Context, _ *queue.Job[int]) error {
				started <- r.startNight(ctx)
				return queue.Retry(errCrash, time.Second)
			})
		})
		first := must(nights.Enqueue(r.ctx, 1))
		require.NoError(t, <-started)
		require.NoError(t, <-started, "its retry")
		time.Sleep(time.Second)
		require.Equal(t, 1, must(nights.Dead().Redrive(r.ctx, first)))
		require.NoError(t, <-started, "its redrive")
		require.NoError(t, <-started)
		require.Contains(t, r.log.Lines("already sealed")[0], "state=running")

		must(nights.Enqueue(r.ctx, 1))
		err := <-started
		require.ErrorIs(t, err, batch.ErrExists)
		require.ErrorContains(t, err, string(first)+` of "shop/q/nights/"`)
		require.ErrorIs(t, r.startNight(r.ctx), batch.ErrExists, "outside a handler")
		require.Equal(t, counts{pending: 1}, r.counts("night"))
	})
}

func TestStartSkipsNoBatchFromOutsideAHandler(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		require.NoError(t, r.startNight(r.ctx))
		require.ErrorIs(t, r.startNight(r.ctx), batch.ErrExists)
		require.ErrorIs(t, r.startNight(asOneJob(r.ctx)), batch.ErrExists)
	})
}

func TestStartDoesNotSkipTheNextJobOfASeries(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		nights := must(queue.Open[int](r.ctx, r.c, "nights"))
		must(nights.Enqueue(r.ctx, 1, queue.Unique("import")))
		started := make(chan error, 10)
		r.background(func(ctx context.Context) error {
			return nights.Run(ctx, func(ctx context.Context, j *queue.Job[int]) error {
				started <- r.startNight(ctx)
				_, err := nights.Repeat(j, queue.Delay(time.Minute))
				return err
			})
		})
		require.NoError(t, <-started)
		require.ErrorIs(t, <-started, batch.ErrExists)
	})
}

func TestStartTellsJobsWithOneIDApart(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		startInDelivery := func(q *queue.Queue[int]) error {
			deliveries, release, err := q.Receive(r.ctx, 1)
			require.NoError(t, err)
			defer release()
			return r.startNight(deliveries[0].Context())
		}
		nights := must(queue.Open[int](r.ctx, r.c, "nights", queue.WithShards(1)))
		must(nights.Enqueue(r.ctx, 1))
		key := r.keys("q/nights/i/")[0]
		item := must(r.c.GetOne(r.ctx, key))
		elsewhere := r.c.Namespace("other/")
		copied := must(queue.Open[int](r.ctx, elsewhere, "nights", queue.WithShards(1)))
		must(elsewhere.Put(r.ctx, key, item.Value))

		require.NoError(t, startInDelivery(nights))
		require.NoError(t, startInDelivery(nights), "the next delivery of the job")
		require.ErrorIs(t, startInDelivery(copied), batch.ErrExists)
	})
}

func TestStartSkipsOnlyForTheSameMessage(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		topic := must(pubsub.Open[int](r.ctx, r.c, "nights", pubsub.MaxAge(time.Hour)))
		started := make(chan error, 10)
		consume := func(group string) {
			require.NoError(t, topic.Group(group).Seek(r.ctx, pubsub.Earliest()))
			r.background(func(ctx context.Context) error {
				err := topic.Group(group).Run(ctx, func(ctx context.Context, _ *pubsub.Msg[int]) error {
					started <- r.startNight(ctx)
					return pubsub.Discard(errCrash)
				})
				assert.ErrorIs(t, err, context.Canceled)
				return nil
			})
		}
		consume("import")
		must(topic.Publish(r.ctx, 1))
		require.NoError(t, <-started)
		time.Sleep(time.Second)
		group := topic.Group("import")
		require.NoError(t, group.Redrive(r.ctx, collect(group.Dead(r.ctx))[0]))
		require.NoError(t, <-started, "its redrive")

		must(topic.Publish(r.ctx, 1))
		require.ErrorIs(t, <-started, batch.ErrExists, "another message")
		consume("other")
		for range 2 {
			require.ErrorIs(t, <-started, batch.ErrExists, "another group")
		}
	})
}

func TestStartSkipsNothingForSeveralMessages(t *testing.T) {
	for messages, want := range map[int]error{1: nil, 2: batch.ErrExists} {
		t.Run(strconv.Itoa(messages), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				topic := must(pubsub.Open[int](r.ctx, r.c, "nights", pubsub.MaxAge(time.Hour), pubsub.WithPartitions(1)))
				group := topic.Group("import")
				require.NoError(t, group.Seek(r.ctx, pubsub.Earliest()))
				for range messages {
					must(topic.Publish(r.ctx, 1))
				}
				for b, err := range group.Batches(asOneJob(r.ctx), 10, time.Second) {
					require.NoError(t, err)
					require.Len(t, b.Messages, messages)
					require.NoError(t, r.startNight(b.Context()))
					require.ErrorIs(t, r.startNight(b.Context()), want)
					break
				}
			})
		})
	}
}

func TestSameJobContinuesABatchWithOtherData(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.ctx = asOneJob(r.ctx)
		r.startHalf("a", 1)
		require.ErrorIs(t, r.tryStart("a", batch.Item[int]{Key: "0", Value: 100}), batch.ErrInvalid)
		r.start("a", items(2)...)
		require.NotEmpty(t, r.log.Lines("other data"))
		r.run()
		r.work(succeed)
		require.Equal(t, "first data", r.followUp().Data)

		r.startHalf("b", 0)
		require.NoError(t, r.set.Cancel(r.ctx, "b"))
		require.ErrorIs(t, r.tryStart("b"), batch.ErrClosed)
	})
}

// An earlier release rewrites a header without the fields that it does not know.
func TestOriginOutlastsAnEarlierRelease(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.ctx = asOneJob(r.ctx)
		r.start("a")
		fields := r.storedHeader()
		known := make(map[string]json.RawMessage)
		for _, name := range []string{"version", "id", "token", "started", "sealBy", "keep", "sealed", "canceled", "abandoned"} {
			known[name] = fields[name]
		}
		must(r.c.Put(r.ctx, "batch/albums/o/a", must(json.Marshal(known))))
		must(r.set.Wait(r.ctx, "a"))
		r.start("a")
		require.JSONEq(t, `{"by":"job of \"test\""}`, string(must(r.c.GetOne(r.ctx, "batch/albums/j/a/origin")).Value))
	})
}

func TestStartKnowsItsJobWhereverThatWasStored(t *testing.T) {
	with := func(opts ...queue.EnqueueOption) func(*rig, *queue.Queue[int]) {
		return func(r *rig, nights *queue.Queue[int]) { must(nights.Enqueue(r.ctx, 1, opts...)) }
	}
	for name, enqueue := range map[string]func(*rig, *queue.Queue[int]){
		"grouped": with(queue.Group("import")),
		"unique":  with(queue.Unique("import", queue.Start())),
		"delayed": with(queue.Delay(time.Minute)),
		"packed": func(r *rig, nights *queue.Queue[int]) {
			p := must(nights.Producer())
			for value := range 3 {
				must(p.Send(r.ctx, value))
			}
			check(p.Close(r.ctx))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				nights := must(queue.Open[int](r.ctx, r.c, "nights", queue.WithShards(1)))
				enqueue(r, nights)
				started := make(chan error, 10)
				outcomes := make(chan error)
				r.background(func(ctx context.Context) error {
					return nights.Run(ctx, func(ctx context.Context, j *queue.Job[int]) error {
						if j.Value != 1 {
							return nil
						}
						started <- r.startNight(ctx)
						return <-outcomes
					})
				})
				defer close(outcomes)
				for _, outcome := range []error{errCrash, queue.Snooze(time.Second), queue.Discard(errCrash)} {
					require.NoError(t, <-started)
					outcomes <- outcome
				}
				time.Sleep(time.Second)
				require.NoError(t, nights.Reshard(r.ctx, 4))
				require.Equal(t, 1, must(nights.Redrive(r.ctx, queue.Filter{State: queue.Dead})))
				require.NoError(t, <-started)
			})
		})
	}
}

func TestStartDoesNotSkipTheNextTick(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		nights := must(queue.Open[int](r.ctx, r.c, "nights"))
		started := make(chan error, 100)
		r.background(func(ctx context.Context) error {
			return nights.Run(ctx, func(ctx context.Context, _ *queue.Job[int]) error {
				started <- r.startNight(ctx)
				return nil
			})
		})
		r.background(func(ctx context.Context) error {
			return nights.Cron(ctx, queue.Cron[int]{Name: "import", Schedule: "* * * * *", Job: func(time.Time) int { return 1 }})
		})
		require.NoError(t, <-started)
		require.ErrorIs(t, <-started, batch.ErrExists)
	})
}
