package sampler

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// idleKind is a way in which a queue has no traffic.
type idleKind struct {
	jobs   int
	opts   []queue.EnqueueOption
	dead   bool
	worker bool

	requestsMax float64 // for each queue, in firstSurvey
}

var idleKinds = map[string]idleKind{
	"empty":    {requestsMax: 1},
	"ready":    {jobs: 3, requestsMax: 1},
	"backlog":  {jobs: 120, requestsMax: 2},
	"delayed":  {jobs: 3, opts: []queue.EnqueueOption{queue.Delay(time.Hour)}, requestsMax: 1},
	"schedule": {jobs: 120, opts: []queue.EnqueueOption{queue.Delay(time.Hour)}, requestsMax: 2},
	"tenant":   {jobs: 3, opts: []queue.EnqueueOption{queue.Tenant("acme")}, requestsMax: 1},
	"dead":     {jobs: 1, dead: true, requestsMax: 1},
	"worker":   {worker: true, requestsMax: 1},
}

// create creates such a queue. Its worker runs until the test ends.
func (k idleKind) create(t *testing.T, c *client.Client, name string) *queue.Queue[int] {
	q, err := queue.Open[int](t.Context(), c, name)
	require.NoError(t, err)
	for left := k.jobs; left > 0; left -= 60 {
		items := make([]queue.Item[int], min(left, 60))
		for i := range items {
			items[i].Opts = k.opts
		}
		ids, err := q.EnqueueBatch(t.Context(), items...)
		require.NoError(t, err)
		if k.dead {
			require.NoError(t, q.Bury(t.Context(), ids[0]))
		}
	}
	if k.worker {
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() {
			assert.NoError(t, q.Run(t.Context(), func(context.Context, *queue.Job[int]) error { return nil }))
		})
	}
	return q
}

// firstSurvey returns the first survey of a new sampler. Its requests include the first scan and the first sample of the history.
func firstSurvey(t *testing.T, member *fixture.Member, namespace string) (_ Survey, requests int64) {
	var traffic fixture.Traffic
	c, _ := member.ClientWith(traffic.Config())
	survey := start(t, c.Namespace(namespace), Config{}).Survey(t.Context())
	require.Empty(t, survey.Gaps)
	synctest.Wait()
	return survey, traffic.Requests.Load()
}

func TestIdleQueuesShareRequests(t *testing.T) {
	for name, kind := range idleKinds {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				const queues = 64
				member := fixture.Start(t)
				c, _ := member.ClientWith(client.Config{})
				var last *queue.Queue[int]
				for i := range queues {
					last = kind.create(t, c.Namespace("base/"), fmt.Sprintf("%02d", i))
				}
				bubble.Sleep(time.Second)
				survey, requests := firstSurvey(t, member, "base/")
				t.Log(requests, "requests")
				require.Less(t, float64(requests), kind.requestsMax*queues, "each queue alone takes about 16")
				require.Len(t, survey.Namespaces[0].Queues, queues)
				want, err := last.Stats(t.Context())
				require.NoError(t, err)
				require.Equal(t, want, survey.Namespaces[0].Queues[queues-1].Stats)
			})
		})
	}
}

func TestIdleTopicsOfSeveralNamespacesShareRequests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const topics = 64
		member := fixture.Start(t)
		c, _ := member.ClientWith(client.Config{})
		for i := range topics {
			topic, err := pubsub.Open[int](t.Context(), c.Namespace(fmt.Sprintf("%02d/", i)), "news", pubsub.Unlimited())
			require.NoError(t, err)
			require.NoError(t, topic.Group("g").Seek(t.Context(), pubsub.Earliest()))
			for range i % 3 {
				_, err = topic.Publish(t.Context(), 1)
				require.NoError(t, err)
			}
		}
		survey, requests := firstSurvey(t, member, "")
		t.Log(requests, "requests")
		require.Less(t, requests, int64(3*topics), "each topic alone takes at least 9")
		require.Len(t, survey.Namespaces, 1+topics)
		for i, ns := range survey.Namespaces[1:] {
			require.Equal(t, int64(i%3), ns.Topics[0].Groups[0].Lag.Messages)
		}
	})
}

// No key changes while a job becomes due and its queue stalls.
func TestIdleQueuesShowEachChangeWithinAnInterval(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		const stallAfter = 5 * time.Minute
		interval := r.sampler.conf.Interval
		figures := func() Queue {
			survey := r.sampler.Survey(r.ctx)
			require.Empty(t, survey.Gaps)
			return survey.Namespaces[0].Queues[0]
		}
		for i := range 8 {
			r.queue(fmt.Sprint("neighbor", i), queue.Delay(time.Hour))
		}
		q := r.queue("a")
		ctx, stop := context.WithCancel(r.ctx)
		r.tasks.Go(func() {
			assert.NoError(t, q.Run(ctx, func(context.Context, *queue.Job[int]) error { return nil }))
		})
		bubble.Sleep(interval)
		require.Len(t, figures().Workers, 1)
		stop()
		bubble.Sleep(interval)
		require.Empty(t, figures().Workers)

		due := time.Now().Add(2 * interval)
		r.queue("a", queue.Delay(2*interval))
		bubble.Sleep(interval)
		require.Equal(t, 1, figures().Delayed)
		bubble.Sleep(interval)
		require.WithinDuration(t, due, figures().Oldest, time.Millisecond)

		bubble.Sleep(stallAfter - interval)
		require.Zero(t, figures().StalledSince)
		bubble.Sleep(interval)
		require.WithinDuration(t, due, figures().StalledSince, time.Millisecond)
	})
}

func TestSurveyCoversAndRemembersThousandsOfQueues(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const queues = 2000
		var traffic fixture.Traffic
		c, _ := fixture.Start(t).ClientWith(traffic.Config())
		putMany(t, c, "q/%04d/m/config", queues, `{"version":1,"shards":1,"lanes":1}`)
		s := start(t, c, Config{})
		survey := s.Survey(t.Context())
		require.Empty(t, survey.Gaps)
		require.Len(t, survey.Namespaces[0].Queues, queues)
		synctest.Wait()
		traffic.Requests.Store(0)
		require.Len(t, s.Survey(t.Context()).Namespaces[0].Queues, queues)
		require.Zero(t, traffic.Requests.Load(), "the interval has not passed")
	})
}
