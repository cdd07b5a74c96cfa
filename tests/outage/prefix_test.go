package outage

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	prefixBytes  = 1 << 20
	reserveBytes = 4 << 20
)

type (
	job     = queue.Job[string]
	message = pubsub.Msg[string]
)

// limitedTeams returns teams with users and a large store, of which team a may use prefixBytes.
func limitedTeams(t *testing.T) *teams {
	s := newTeams(t, 1<<30).withUsers()
	s.setQuota("a/", prefixBytes)
	return s
}

func (s *teams) setQuota(prefix string, limit int64) {
	require.NoError(s, s.root.SetQuota(s.ctx, prefix, limit))
}

// used returns the usage of team a.
func (s *teams) used() int64 {
	quotas, err := s.root.Quotas(s.ctx)
	require.NoError(s, err)
	return quotas[0].Used
}

func (s *teams) queue(c *client.Client, name string) *queue.Queue[string] {
	q, err := queue.Open[string](s.ctx, c, name, queue.WithShards(2))
	require.NoError(s, err)
	return q
}

func (s *teams) topic(c *client.Client, name string) *pubsub.Topic[string] {
	topic, err := pubsub.Open[string](s.ctx, c, name, pubsub.WithPartitions(2), pubsub.Unlimited())
	require.NoError(s, err)
	return topic
}

// send enqueues n jobs, of which up to pack share a key.
func (s *teams) send(q *queue.Queue[string], n, pack int, value string, opts ...queue.EnqueueOption) {
	p, err := q.Producer(queue.WithPack(pack), queue.WithLinger(time.Second))
	require.NoError(s, err)
	for range n {
		require.NoError(s, errorOf(p.Send(s.ctx, value, opts...)))
	}
	require.NoError(s, p.Close(s.ctx))
}

func (s *teams) publish(topic *pubsub.Topic[string], n int) {
	for i := range n {
		require.NoError(s, errorOf(topic.Publish(s.ctx, fmt.Sprint(i))))
	}
}

func (s *teams) work(q *queue.Queue[string], handle func(*job) error) {
	s.start(func(ctx context.Context) error {
		return q.Run(ctx, func(_ context.Context, j *job) error { return handle(j) }, queue.WithConcurrency(16))
	})
}

func (s *teams) consume(topic *pubsub.Topic[string], handle func(context.Context, *message) error) {
	s.start(func(ctx context.Context) error {
		return topic.Group("group").Run(ctx, handle, pubsub.From(pubsub.Earliest()))
	})
}

func (s *teams) stats(q *queue.Queue[string]) queue.Stats {
	stats, err := q.Stats(s.ctx)
	require.NoError(s, err)
	return stats
}

func (s *teams) awaitEmpty(q *queue.Queue[string]) {
	s.await(q.Name()+" is empty", func() bool {
		stats := s.stats(q)
		return stats.Ready+stats.Delayed+stats.Running == 0
	})
}

// atFullPrefix runs a test for each way in which team a's prefix becomes full, and checks that team b notices nothing.
// The default run has only the way that sample names.
func atFullPrefix(t *testing.T, sample string, test func(s *teams, fill func())) {
	cases := map[string]func(*teams){
		"producers": func(s *teams) {
			q := s.queue(s.client("a"), "filler")
			s.fill(func(_, value string) error { return errorOf(q.Enqueue(s.ctx, value)) })
		},
		"puts": func(s *teams) { s.fillWithPuts("a") },
		"lowered limit": func(s *teams) {
			s.setQuota("a/", reserveBytes+prefixBytes)
			s.fillWithPuts("a")
			s.setQuota("a/", 1<<10)
		},
	}
	for name, fill := range testrun.Sample(cases, sample) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				s := limitedTeams(t)
				test(s, func() { fill(s) })
				b := s.client("b")
				require.NoError(t, errorOf(b.Put(s.ctx, "own", ownValue)))
				s.send(s.queue(b, "jobs"), 1, 1, "job")
				s.publish(s.topic(b, "events"), 1)
				alarms, err := s.root.Alarms(s.ctx)
				require.NoError(t, err)
				require.Empty(t, alarms)
			})
		})
	}
}

func TestProducersStopBeforeThePrefixIsFull(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := limitedTeams(t)
		s.setQuota("a/inner/", prefixBytes/2)
		c := s.client("a")
		q, topic := s.queue(c.Namespace("inner/"), "jobs"), s.topic(c, "events")
		stops := func(prefix string, limit int64, write func(name, value string) error) {
			s.fill(write)
			full, ok := errors.AsType[*client.QuotaError](write("", ""))
			require.True(t, ok)
			require.Equal(t, prefix, full.Prefix)
			require.Equal(t, limit, full.Limit)
			require.InEpsilon(t, limit*90/100, full.Used, 0.02)
		}
		stops("a/inner/", prefixBytes/2, func(_, value string) error { return errorOf(q.Enqueue(s.ctx, value)) })
		stops("a/", prefixBytes, func(_, value string) error { return errorOf(topic.Publish(s.ctx, value)) })
		require.NoError(t, s.root.RemoveQuota(s.ctx, "a/"))
		s.publish(topic, 1)
	})
}

func TestCoordinationAtAFullPrefix(t *testing.T) {
	atFullPrefix(t, "producers", func(s *teams, fill func()) {
		fill()
		s.coordinate("a")
	})
}

// Guarantee of server: Full prefix.
func TestQueueDrainsAtAFullPrefix(t *testing.T) {
	const each = 8
	large := strings.Repeat("x", 2<<10)
	atFullPrefix(t, "puts", func(s *teams, fill func()) {
		producer := s.client("a")
		s.queue(producer, "second-stage")
		for _, value := range []string{"retry", "discard", "pass on", "expand", "next step", "record", large} {
			s.send(s.queue(producer, "first"), each, 1, value, queue.KeepResult(time.Minute))
			s.send(s.queue(producer, "first"), each, each, value)
		}
		fill()

		c := s.client("a")
		first, second := s.queue(c, "first"), s.queue(c, "second-stage")
		s.work(first, func(j *job) error {
			switch {
			case j.Value == "retry" && j.Attempt == 1:
				return queue.Retry(errors.New("not yet"), time.Second)
			case j.Value == "discard":
				return queue.Discard(errors.New("never"))
			case j.Value == "expand":
				return errorOf(second.EnqueueTx(j.Tx(), strings.Repeat(large, 16)))
			case j.Value == "next step":
				return errorOf(first.EnqueueTx(j.Tx(), large))
			case j.Value == large, j.Value == "record":
				j.Tx().Put(fmt.Sprint("done/", j.ID), nil)
				return j.SetResult("done")
			}
			return errorOf(second.EnqueueTx(j.Tx(), j.Value))
		})
		var passed atomic.Int64
		s.work(second, func(*job) error {
			passed.Add(1)
			return nil
		})
		s.awaitEmpty(first)
		s.awaitEmpty(second)
		require.EqualValues(s, 6*each, passed.Load())
		require.Equal(s, 2*each, s.stats(first).Dead)
	})
}

// Guarantee of server: Full prefix.
func TestTopicIsConsumedAndTrimmedAtAFullPrefix(t *testing.T) {
	const messages = 20
	atFullPrefix(t, "lowered limit", func(s *teams, fill func()) {
		producer := s.client("a")
		s.publish(s.topic(producer, "events"), messages)
		s.queue(producer, "jobs")
		require.NoError(s, errorOf(producer.Put(s.ctx, "count", []byte{0})))
		fill()

		c := s.client("a")
		topic, q := s.topic(c, "events"), s.queue(c, "jobs")
		s.consume(topic, func(ctx context.Context, m *message) error {
			if m.Value == "0" {
				return pubsub.Discard(errors.New("never"))
			}
			return m.Tx(ctx, func(tx *client.Tx) error {
				if m.Value == "1" {
					s.hasNoReserve(tx.Context(), c)
				}
				count, err := tx.Get("count")
				if err != nil {
					return err
				}
				tx.Put("count", []byte{count.Value[0] + 1})
				return errorOf(q.EnqueueTx(tx, m.Value))
			})
		})
		s.await("all messages are handled", func() bool {
			dead, err := topic.Group("group").DeadCount(s.ctx)
			return err == nil && dead == 1 && s.stats(q).Ready == messages-1
		})
		before := s.used()
		require.NoError(s, topic.SetRetention(s.ctx, pubsub.Retention{Messages: 2}))
		require.NoError(s, errorOf(topic.Trim(s.ctx)))
		require.Less(s, s.used(), before)
	})
}

// The writes would take more than the whole reserve. They wait at its half, and go on when the quota is raised.
//
// Guarantee of server: Full prefix.
func TestHandlersLeaveTheReserveOfAPrefixToLocks(t *testing.T) {
	const each = 10
	large := strings.Repeat("x", 100<<10)
	atFullPrefix(t, "puts", func(s *teams, fill func()) {
		c := s.client("a")
		next, topic := s.queue(c, "next"), s.topic(c, "events")
		handlers := map[*queue.Queue[string]]func(*job) error{
			s.queue(c, "put"): func(j *job) error {
				j.Tx().Put(fmt.Sprint("put/", j.ID), []byte(large))
				return nil
			},
			s.queue(c, "stage"): func(j *job) error {
				j.Tx().Stage(client.OpTxn(nil, []client.Op{client.OpPut(fmt.Sprint("stage/", j.ID), []byte(large))}, nil))
				return nil
			},
			s.queue(c, "result"):  func(j *job) error { return j.SetResult(large) },
			s.queue(c, "enqueue"): func(j *job) error { return errorOf(next.EnqueueTx(j.Tx(), large)) },
		}
		for q := range handlers {
			s.send(q, each, 1, "job", queue.KeepResult(time.Hour))
		}
		outside, inside := s.queue(s.root, "outside"), s.queue(s.root.Namespace("a/"), "next")
		handlers[outside] = func(j *job) error { return errorOf(inside.EnqueueTx(j.Tx(), j.Value)) }
		s.send(outside, each, 1, large)
		s.publish(topic, each)
		plain := s.queue(c, "plain")
		s.send(plain, each, 1, "job")
		fill()

		before := s.used()
		for q, handle := range handlers {
			s.work(q, handle)
		}
		s.consume(topic, func(ctx context.Context, m *message) error {
			return m.Tx(ctx, func(tx *client.Tx) error {
				tx.Put("message/"+m.Value, []byte(large))
				return nil
			})
		})
		s.member.Elapse(2 * time.Second)
		require.Less(s, s.used()-before, int64(reserveBytes*5/8))
		s.work(plain, func(*job) error { return nil })
		s.awaitEmpty(plain)
		s.useMutex(s.client("a"))

		s.setQuota("a/", 64<<20)
		for q := range handlers {
			s.awaitEmpty(q)
			require.Zero(s, s.stats(q).Dead)
		}
		require.Equal(s, 2*each, s.stats(next).Ready)
	})
}

func TestWorkerWithoutAReserveLogsThePrefix(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := newTeams(t, 1<<30)
		s.setQuota("a/", prefixBytes)
		c, warnings := s.member.WarningClient()
		q := s.queue(c.Namespace("a/"), "jobs")
		s.send(q, 1, 1, "job")
		s.fillWithRegistrations("a")
		s.work(q, func(*job) error { return nil })
		s.member.Elapse(5 * time.Second)
		require.Regexp(t, `prefix \W+a/\W+ uses \d+ bytes of its quota of 1048576`, warnings())
		require.NoError(t, s.root.RemoveQuota(s.ctx, "a/"))
		s.awaitEmpty(q)
	})
}

// A packed job that fails gets a key of its own, so the dead letters of a full queue can need more than the whole reserve.
func TestRetriesLeaveTheReserveOfAPrefixToLocks(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := limitedTeams(t)
		q := s.queue(s.client("a"), "jobs")
		s.send(q, 3500, 64, "job")
		s.fillWithPuts("a")
		var repaired atomic.Bool
		s.work(q, func(*job) error {
			if repaired.Load() {
				return nil
			}
			return queue.Discard(errors.New(strings.Repeat("x", 1000)))
		})
		s.member.Elapse(5 * time.Second)
		require.InEpsilon(t, prefixBytes+reserveBytes/4, s.used(), 0.05)
		s.useElection(s.client("a"), s.client("a"))
		s.useRegistrations(s.client("a"))
		require.NoError(t, errorOf(lock.New(s.client("a"), "lock").Acquire(s.ctx)))

		repaired.Store(true)
		s.awaitEmpty(q)
	})
}

func TestLastQuarterOfAPrefixReserveIsForLocks(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := limitedTeams(t)
		c := s.client("a")
		s.fill(func(name, value string) error { return errorOf(c.Put(client.WithReserve(s.ctx), name, []byte(value))) })
		require.InEpsilon(t, prefixBytes+reserveBytes/4*3, s.used(), 0.05)
		s.useElection(s.client("a"), s.client("a"))
		s.useRegistrations(s.client("a"))
		require.NoError(t, errorOf(lock.New(s.client("a"), "lock").Acquire(s.ctx)))
	})
}
