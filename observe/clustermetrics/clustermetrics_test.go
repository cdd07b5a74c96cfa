package clustermetrics

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/observe/sampler"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// scrape returns fresh values by "name label label".
func scrape(t *testing.T, s *sampler.Sampler, conf Config) map[string]int {
	s.Refresh()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(New(s, conf))
	families, err := registry.Gather()
	require.NoError(t, err)
	values := make(map[string]int)
	for _, family := range families {
		for _, m := range family.GetMetric() {
			series := family.GetName()
			for _, label := range m.GetLabel() {
				series += " " + label.GetValue()
			}
			values[series] = int(m.GetGauge().GetValue())
		}
	}
	return values
}

func TestMetricsEqualStatsAndLag(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), servertest.One(t).Client()
		q, err := queue.Open[int](ctx, c, "jobs", queue.WithShards(4))
		require.NoError(t, err)
		topic, err := pubsub.Open[int](ctx, c, "events", pubsub.Unlimited())
		require.NoError(t, err)
		group := topic.Group("readers")
		require.NoError(t, group.Seek(ctx, pubsub.Earliest()))
		s := sampler.New(c, sampler.Config{})
		defer s.Close()
		read := func() (queue.Stats, int) {
			stats, err := q.Stats(ctx)
			require.NoError(t, err)
			lag, err := group.Lag(ctx)
			require.NoError(t, err)
			return stats, int(lag.Messages)
		}

		// While a producer runs, each value lies between the readings before and after the scrape.
		var producer sync.WaitGroup
		producer.Go(func() {
			for i := range 200 {
				_, queueErr := q.Enqueue(ctx, i)
				_, topicErr := topic.Publish(ctx, i)
				assert.NoError(t, errors.Join(queueErr, topicErr))
			}
		})
		for range 10 {
			before, lagBefore := read()
			values := scrape(t, s, Config{})
			after, lagAfter := read()
			ready, lag := values["latchkey_queue_jobs jobs ready"], values["latchkey_topic_group_lag_messages readers events"]
			assert.True(t, before.Ready <= ready && ready <= after.Ready, "%d <= %d <= %d", before.Ready, ready, after.Ready)
			assert.True(t, lagBefore <= lag && lag <= lagAfter, "%d <= %d <= %d", lagBefore, lag, lagAfter)
		}
		producer.Wait()

		_, err = q.Enqueue(ctx, 0, queue.Delay(time.Hour))
		require.NoError(t, err)
		deliveries, done, err := q.Receive(ctx, 1)
		require.NoError(t, err)
		require.NoError(t, deliveries[0].Finish(ctx, queue.Discard(errors.New("failed"))))
		done()
		require.NoError(t, q.Pause(ctx))
		require.NoError(t, q.PauseTenant(ctx, "acme"))
		stats, lag := read()
		require.Equal(t, []int{199, 1, 1, 200}, []int{stats.Ready, stats.Delayed, stats.Dead, lag})
		require.Subset(t, scrape(t, s, Config{}), map[string]int{
			"latchkey_queue_jobs jobs ready": 199, "latchkey_queue_jobs jobs delayed": 1,
			"latchkey_queue_jobs jobs running": 0, "latchkey_queue_jobs jobs dead": 1, "latchkey_queue_paused jobs": 1,
			"latchkey_topic_group_lag_messages readers events": 200, "latchkey_topic_group_unowned_partitions readers events": 8,
			"latchkey_sample_success queues": 1, "latchkey_sample_success topics": 1, "latchkey_queue_throttled jobs": 1,
		})
	})
}

func TestLocksHaveNoSeriesUnlessAskedFor(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var waiter sync.WaitGroup
		defer waiter.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c := servertest.One(t).Client()
		for _, name := range []string{"user/1", "user/2", "db", "db\xff"} {
			_, err := lock.New(c, name).Acquire(ctx)
			require.NoError(t, err)
		}
		other, err := c.NewSession(ctx)
		require.NoError(t, err)
		waiter.Go(func() { _, _ = lock.New(c, "db", lock.WithSession(other)).Acquire(ctx) })
		for info, err := range lock.Watch(ctx, c, "db") {
			if require.NoError(t, err); len(info.Waiters) == 1 {
				break
			}
		}
		s := sampler.New(c, sampler.Config{})
		defer s.Close()

		values := scrape(t, s, Config{})
		require.Subset(t, values, map[string]int{"latchkey_lock_holders lock": 4, "latchkey_lock_waiters lock": 1})
		require.NotContains(t, fmt.Sprint(values), "named")
		values = scrape(t, s, Config{LockPrefixes: []string{"db"}})
		require.Subset(t, values, map[string]int{"latchkey_lock_named_waiters db": 1, `latchkey_lock_named_holders "db\xff"`: 1})
		require.NotContains(t, fmt.Sprint(values), "user/")
	})
}

func TestNamespacesAreLabeled(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), servertest.One(t).Client()
		for i, namespace := range []string{"", "shop/", "\xff"} {
			q, queueErr := queue.Open[int](ctx, c.Namespace(namespace), "mail")
			_, topicErr := pubsub.Open[int](ctx, c.Namespace(namespace), "news", pubsub.Unlimited(), pubsub.WithPartitions(i+1))
			_, lockErr := lock.New(c.Namespace(namespace), "db").Acquire(ctx)
			require.NoError(t, errors.Join(queueErr, topicErr, lockErr))
			_, err := q.EnqueueBatch(ctx, make([]queue.Item[int], i+1)...)
			require.NoError(t, err)
		}
		s := sampler.New(c, sampler.Config{})
		defer s.Close()
		require.Subset(t, scrape(t, s, Config{LockPrefixes: []string{"shop/"}}), map[string]int{
			"latchkey_queue_jobs mail ready": 1, "latchkey_queue_jobs shop/ mail ready": 2, `latchkey_queue_jobs "\xff" mail ready`: 3,
			"latchkey_topic_partitions news": 1, "latchkey_topic_partitions shop/ news": 2,
			"latchkey_lock_holders lock": 1, "latchkey_lock_holders lock shop/": 1, "latchkey_lock_named_holders shop/db shop/": 1,
			"latchkey_sample_success queues": 1, "latchkey_sample_restricted": 0,
		})

		_, err := c.Put(ctx, "shop/q/newer/m/config", []byte(`{"version":99}`))
		require.NoError(t, err)
		require.Subset(t, scrape(t, s, Config{}), map[string]int{
			"latchkey_sample_success queues": 0, "latchkey_sample_success topics": 1, "latchkey_queue_jobs shop/ mail ready": 2,
		})
	})
}

func TestBatchSeriesCoverTheOpenBatches(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), servertest.One(t).Client()
		q, queueErr := queue.Open[string](ctx, c, "resize", queue.WithShards(1))
		albums, setErr := batch.Open[int](ctx, c, "albums")
		require.NoError(t, errors.Join(queueErr, setErr))
		for id, jobs := range map[string][]string{"ended": {"ok"}, "a": {"ok", "bad", "slow"}, "b": {"ok", "slow", "slow"}} {
			require.NoError(t, albums.Start(ctx, id, 0, func(b *batch.Batch) error {
				for i, job := range jobs {
					require.NoError(t, batch.Add(ctx, b, q, fmt.Sprint(i), job))
				}
				return nil
			}))
		}
		results := map[string]error{"bad": queue.Discard(errors.New("failed")), "slow": queue.Snooze(time.Hour)}
		resize := func(_ context.Context, j *queue.Job[string]) error { return results[j.Value] }
		publish := func(context.Context, *queue.Job[batch.Ended[int]]) error { return results["bad"] }
		running, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		var worker sync.WaitGroup
		worker.Go(func() { assert.NoError(t, q.Run(running, resize)) })
		assert.NoError(t, albums.Run(running, batch.FollowUp[int]{OnSuccess: publish, OnFailure: publish}))
		worker.Wait()
		time.Sleep(time.Minute)

		s := sampler.New(c, sampler.Config{})
		defer s.Close()
		require.Subset(t, scrape(t, s, Config{}), map[string]int{
			"latchkey_batch_open albums":                        2,
			"latchkey_batch_jobs albums pending":                3,
			"latchkey_batch_jobs albums succeeded":              2,
			"latchkey_batch_jobs albums failed":                 1,
			"latchkey_batch_oldest_open_age_seconds albums":     70,
			"latchkey_batch_unswept_seconds albums":             70,
			"latchkey_batch_unsealed albums":                    0,
			"latchkey_batch_dead_follow_ups albums.done albums": 1,
			"latchkey_sample_success batches":                   1,
		})
	})
}

func TestRulesAndManualNameTheMetrics(t *testing.T) {
	descs := make(chan *prometheus.Desc, 100)
	collector{}.Describe(descs)
	close(descs)
	name := regexp.MustCompile(`latchkey_(queue|topic|batch|lock|election|service|sample)_[a-z_]+`)
	var served []string
	for d := range descs {
		served = append(served, name.FindString(d.String()))
	}
	named := func(file string) []string {
		text, err := os.ReadFile("../../" + file)
		require.NoError(t, err)
		return name.FindAllString(string(text), -1)
	}
	require.ElementsMatch(t, served, named("docs/observability.md"))
	require.Subset(t, served, named("deploy/prometheus/recipes.yaml"))
	require.Subset(t, served, named("deploy/grafana/latchkey.json"))
}
