package outage

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestRetriesHardlyGrowAtAFullPrefix(t *testing.T) {
	const each = 100
	down := errors.New(strings.Repeat("x", 1000))
	atFullPrefix(t, "producers", func(s *teams, fill func()) {
		c := s.client("a")
		q, topic := s.queue(c, "jobs"), s.topic(c, "events")
		s.send(q, each, 1, "job")
		s.publish(topic, each)
		fill()

		before := s.used()
		var retried atomic.Int64
		handle := func(attempt int, failure error) error {
			if attempt == 1 {
				return failure
			}
			retried.Add(1)
			return nil
		}
		s.work(q, func(j *job) error { return handle(j.Attempt, queue.Retry(down, 5*time.Second)) })
		s.consume(topic, func(_ context.Context, m *message) error { return handle(m.Attempt, pubsub.Retry(down, 5*time.Second)) })
		s.await("all jobs have failed", func() bool { return s.stats(q).Delayed == each })
		require.Less(s, s.used()-before, int64(32<<10))
		s.await("all are retried", func() bool { return retried.Load() == 2*each })
		s.awaitEmpty(q)
	})
}

func TestRetryKeepsItsErrorWhileThePrefixHasRoom(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := limitedTeams(t)
		q := s.queue(s.client("a"), "jobs")
		s.send(q, 1, 1, "job")
		last := make(chan string, 1)
		s.work(q, func(j *job) error {
			if j.Attempt == 1 {
				return errors.New("down")
			}
			last <- j.LastError
			return nil
		})
		s.awaitEmpty(q)
		require.Equal(t, "down", <-last)
	})
}

func TestWaitsForSpaceEndWithTheDrain(t *testing.T) {
	large := strings.Repeat("x", 4<<10)
	cases := map[string]error{"commit": nil, "dead letter": queue.Discard(errors.New(large))}
	for name, result := range testrun.Sample(cases, "commit") {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				s := limitedTeams(t)
				c := s.client("a")
				q, topic := s.queue(c, "jobs"), s.topic(c, "events")
				s.send(q, 1, 1, "job")
				s.publish(topic, 1)
				ctx, stop := context.WithCancel(s.ctx)
				defer stop()
				var running atomic.Int64
				write := func(tx *client.Tx) error {
					running.Add(1)
					<-ctx.Done()
					tx.Put("own", []byte(large))
					return result
				}
				ended := make(chan error, 2)
				go func() {
					ended <- q.Run(ctx, func(_ context.Context, j *job) error { return write(j.Tx()) }, queue.WithDrainTimeout(time.Second))
				}()
				go func() {
					ended <- topic.Group("group").Run(ctx, func(ctx context.Context, m *message) error { return m.Tx(ctx, write) },
						pubsub.From(pubsub.Earliest()), pubsub.WithDrainTimeout(time.Second))
				}()
				s.await("both handlers run", func() bool { return running.Load() == 2 })
				s.fillWithRegistrations("a")
				stop()
				s.member.Elapse(3 * time.Second)
				require.Len(t, ended, 2)
			})
		})
	}
}

func TestBarrierLogsThatItWaitsForSpace(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := newTeams(t, 1<<30)
		s.setQuota("a/", prefixBytes)
		s.fillWithPuts("a")
		c, warnings := s.member.WarningClient()
		entered := make(chan error, 1)
		go func() { entered <- errorOf(barrier.NewDouble(c.Namespace("a/"), "start", 1).Enter(s.ctx)) }()
		s.member.Elapse(5 * time.Second)
		require.Regexp(t, `^.*barrier waits for space.*prefix \W+a/.*\n$`, warnings())
		require.NoError(t, s.root.RemoveQuota(s.ctx, "a/"))
		require.NoError(t, <-entered)
	})
}
