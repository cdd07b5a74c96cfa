package sampler

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// rig is a member, a client and a sampler in virtual time.
type rig struct {
	t       *testing.T
	ctx     context.Context
	member  *fixture.Member
	client  *client.Client
	sampler *Sampler
	tasks   sync.WaitGroup
	cured   atomic.Bool // handlers succeed from now on
}

func inVirtualTime(t *testing.T, test func(*testing.T, *rig)) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := &rig{t: t}
		r.member = fixture.Start(t, func(c *server.Config) { c.HeartbeatInterval, c.ElectionTimeout = time.Second, 5*time.Second })
		r.client, _ = r.member.ClientWith(client.Config{SessionTTL: 30 * time.Second})
		r.sampler = New(r.client, Config{Interval: 10 * time.Second})
		defer r.sampler.Close()
		ctx, cancel := context.WithCancel(t.Context())
		r.ctx = ctx
		defer r.tasks.Wait()
		defer cancel()
		test(t, r)
	})
}

// handler is a handler of jobs or messages.
type handler func(context.Context) error

func succeed(context.Context) error { return nil }

func takes(d time.Duration) handler {
	return func(ctx context.Context) error {
		backoff.Sleep(ctx, d)
		return ctx.Err()
	}
}

// hang returns when the rig is cured.
func (r *rig) hang(ctx context.Context) error {
	for !r.cured.Load() && ctx.Err() == nil {
		backoff.Sleep(ctx, 10*time.Second)
	}
	return ctx.Err()
}

// returns is a handler that returns err until the rig is cured.
func (r *rig) returns(err error) handler {
	return func(context.Context) error {
		if r.cured.Load() {
			return nil
		}
		return err
	}
}

// queue returns a queue with one more job.
func (r *rig) queue(name string, opts ...queue.EnqueueOption) *queue.Queue[int] {
	q, err := queue.Open[int](r.ctx, r.client, name, queue.WithShards(1))
	require.NoError(r.t, err)
	_, err = q.Enqueue(r.ctx, 0, opts...)
	require.NoError(r.t, err)
	return q
}

// work runs a worker, which is replaced after each lifetime.
func (r *rig) work(q *queue.Queue[int], lifetime time.Duration, h handler, opts ...queue.RunOption) {
	opts = append(opts, queue.WithDrainTimeout(time.Millisecond))
	r.redeploy(lifetime, func(ctx context.Context) {
		assert.NoError(r.t, q.Run(ctx, func(ctx context.Context, _ *queue.Job[int]) error { return h(ctx) }, opts...))
	})
}

func (r *rig) redeploy(lifetime time.Duration, run func(context.Context)) {
	r.tasks.Go(func() {
		for r.ctx.Err() == nil {
			ctx, cancel := context.WithTimeout(r.ctx, lifetime)
			run(ctx)
			<-ctx.Done()
			cancel()
		}
	})
}

// stalled returns the names of the stalled queues and groups, and checks that no stall is longer than limit.
func (r *rig) stalled(limit time.Duration) (names []string) {
	r.sampler.Refresh()
	survey := r.sampler.Survey(r.ctx)
	require.Empty(r.t, survey.Gaps)
	add := func(name string, since time.Time) {
		if !since.IsZero() {
			names = append(names, name)
			assert.WithinRange(r.t, since, time.Now().Add(-limit), time.Now().Add(-5*time.Minute), name)
		}
	}
	for _, q := range survey.Namespaces[0].Queues {
		add(q.Name, q.StalledSince)
	}
	for _, topic := range survey.Namespaces[0].Topics {
		for _, g := range topic.Groups {
			add(g.Name, g.Lag.StalledSince)
		}
	}
	return names
}

func TestQueueIsStalledAfterFiveMinutesWithoutASuccess(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		snooze := r.returns(queue.Snooze(50 * time.Second))
		r.work(r.queue("hangs"), time.Hour, r.hang)
		r.work(r.queue("hangs in each deploy"), 100*time.Second, r.hang)
		r.work(r.queue("snoozes", queue.Timeout(time.Hour)), 100*time.Second, snooze)
		r.work(r.queue("snoozes in a group", queue.Group("g")), time.Hour, snooze)
		r.work(r.queue("fails"), time.Hour, r.returns(queue.Retry(errors.New("down"), 50*time.Second)))
		r.work(r.queue("snoozes when due", queue.Delay(3*time.Minute)), time.Hour, snooze)
		want := []string{"hangs", "hangs in each deploy", "snoozes", "snoozes in a group", "fails"}

		r.member.Elapse(290 * time.Second)
		require.Empty(t, r.stalled(0))
		r.member.Elapse(25 * time.Second)
		require.ElementsMatch(t, want, r.stalled(316*time.Second))
		r.member.Elapse(3 * time.Minute)
		require.ElementsMatch(t, append(want, "snoozes when due"), r.stalled(9*time.Minute))
		r.cured.Store(true)
		r.member.Elapse(time.Minute)
		require.Empty(t, r.stalled(0))
	})
}

func TestSuccessesAreStoredTwiceAMinuteAtMost(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		writes := func() int64 {
			kv, err := r.client.GetOne(r.ctx, "q/busy/w/succeeded")
			require.NoError(t, err)
			return kv.Version - 1
		}
		r.work(r.queue("busy"), time.Hour, succeed)
		for range 100 {
			r.queue("busy")
			r.member.Elapse(time.Second)
		}
		require.EqualValues(t, 3, writes())
		r.member.Elapse(3 * time.Minute)
		require.EqualValues(t, 4, writes(), "an idle worker writes nothing")
	})
}

// consume runs a member of a group, which is replaced after each lifetime.
func (r *rig) consume(topic *pubsub.Topic[int], group string, lifetime time.Duration, h handler, opts ...pubsub.RunOption) {
	require.NoError(r.t, topic.Group(group).Seek(r.ctx, pubsub.Earliest()))
	opts = append(opts, pubsub.WithDrainTimeout(time.Millisecond))
	r.redeploy(lifetime, func(ctx context.Context) {
		_ = topic.Group(group).Run(ctx, func(ctx context.Context, _ *pubsub.Msg[int]) error { return h(ctx) }, opts...) // ctx's error
	})
}

func TestGroupIsStalledAfterFiveMinutesWithoutASuccess(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		topic, err := pubsub.Open[int](r.ctx, r.client, "events", pubsub.Unlimited(), pubsub.WithPartitions(2))
		require.NoError(t, err)
		r.consume(topic, "hangs", time.Hour, r.hang)
		r.consume(topic, "hangs in each deploy", 100*time.Second, r.hang)
		r.consume(topic, "snoozes", time.Hour, r.returns(pubsub.Snooze(50*time.Second)), pubsub.WithTimeout(time.Hour))
		require.NoError(t, topic.Group("has no member").Seek(r.ctx, pubsub.Earliest()))

		r.consume(topic, "keeps up", time.Hour, succeed)
		r.consume(topic, "slow", time.Hour, takes(4*time.Minute))
		r.consume(topic, "long", time.Hour, r.hang, pubsub.WithTimeout(time.Hour))
		require.NoError(t, topic.Group("old member").Seek(r.ctx, pubsub.Earliest()))
		_, err = r.client.Put(r.ctx, "topic/events:group/old member/cursor/01", []byte(`{"revision":1,"from":"","after":"0.0","seq":1}`))
		require.NoError(t, err)

		r.member.Elapse(310 * time.Second)
		require.Empty(t, r.stalled(0), "an idle group")
		for i := range 5 {
			_, err := topic.Publish(r.ctx, i, pubsub.Key("one"))
			require.NoError(t, err)
		}
		r.member.Elapse(290 * time.Second)
		require.Empty(t, r.stalled(0))
		r.member.Elapse(25 * time.Second)
		require.ElementsMatch(t, []string{"hangs", "hangs in each deploy", "snoozes", "has no member"}, r.stalled(316*time.Second))
		r.cured.Store(true)
		r.member.Elapse(time.Minute)
		require.Equal(t, []string{"has no member"}, r.stalled(time.Hour))
	})
}

func TestGroupThatBuriesEverythingIsStalled(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		open := func(name string) *pubsub.Topic[int] {
			topic, err := pubsub.Open[int](r.ctx, r.client, name, pubsub.Unlimited(), pubsub.WithPartitions(2))
			require.NoError(t, err)
			return topic
		}
		publish := func(topic *pubsub.Topic[int], n int, opts ...pubsub.PublishOption) {
			for i := range n {
				_, err := topic.Publish(r.ctx, i, opts...)
				require.NoError(t, err)
			}
		}
		steady, backlog, single, burst := open("steady"), open("backlog"), open("single"), open("burst")
		discard := r.returns(pubsub.Discard(errors.New("down")))
		fail := r.returns(pubsub.Retry(errors.New("down"), 4*time.Minute))
		r.consume(steady, "discards", 100*time.Second, discard, pubsub.WithDeadMaxCount(1))
		r.consume(steady, "retries once", time.Hour, fail, pubsub.WithMaxAttempts(2))
		r.consume(steady, "buries some", time.Hour, everyOther(discard))
		r.consume(backlog, "has a backlog", time.Hour, fail, pubsub.WithMaxAttempts(2))
		r.consume(single, "one bad message", time.Hour, discard)
		r.consume(burst, "a burst of bad messages", time.Hour, discard)
		publish(backlog, 3, pubsub.Key("one"))
		publish(single, 1)
		publish(burst, 5)

		for range 5 {
			r.member.Elapse(time.Second)
			publish(steady, 1)
			r.member.Elapse(time.Second)
			require.Empty(t, r.stalled(0))
			r.member.Elapse(65 * time.Second)
		}
		publish(steady, 1)
		r.member.Elapse(time.Second)
		require.ElementsMatch(t, []string{"discards", "retries once", "has a backlog"}, r.stalled(337*time.Second))

		r.cured.Store(true)
		publish(steady, 1)
		publish(backlog, 1)
		r.member.Elapse(time.Second)
		require.Empty(t, r.stalled(0))
	})
}

// everyOther is a handler that succeeds and calls h in turn.
func everyOther(h handler) handler {
	var calls atomic.Int64
	return func(ctx context.Context) error {
		if calls.Add(1)%2 == 1 {
			return nil
		}
		return h(ctx)
	}
}

func TestQueueThatBuriesEverythingIsStalled(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		discard := r.returns(queue.Discard(errors.New("down")))
		r.work(r.queue("rare jobs"), 100*time.Second, discard)
		limited, err := queue.Open[int](r.ctx, r.client, "keeps one letter", queue.WithShards(1), queue.WithDeadMaxCount(1))
		require.NoError(t, err)
		r.queue(limited.Name())
		r.work(limited, time.Hour, discard)
		r.work(r.queue("buries some"), time.Hour, everyOther(discard))
		r.work(r.queue("one bad job"), time.Hour, discard)
		r.queue("a burst of bad jobs")
		r.work(r.queue("a burst of bad jobs"), time.Hour, discard)

		for round := range 7 {
			require.Empty(t, r.stalled(0))
			r.member.Elapse(45 * time.Second)
			r.queue("keeps one letter")
			r.queue("buries some")
			if round%3 == 0 {
				r.queue("rare jobs")
			}
			r.member.Elapse(2 * time.Second)
		}
		require.ElementsMatch(t, []string{"rare jobs", "keeps one letter"}, r.stalled(330*time.Second))

		r.cured.Store(true)
		r.queue("rare jobs")
		r.queue("keeps one letter")
		r.member.Elapse(35 * time.Second)
		require.Empty(t, r.stalled(0))
	})
}
