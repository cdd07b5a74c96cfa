package agent

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func (c *cluster) enqueue(n int, opts ...queue.EnqueueOption) {
	for i := range n {
		_, err := c.queue("q").Enqueue(c.t.Context(), fmt.Append(nil, i), opts...)
		require.NoError(c.t, err)
	}
}

func TestWorkerFillsOnlyFreeSlots(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.enqueue(6)
		p := c.sidecar(Config{}).connect()
		work := p.order("work", "q", "concurrency", 3, "slots", 2)
		held := []received{p.started(), p.started()}
		require.Equal(t, work, held[0].Work)
		p.expectNothing(5 * time.Second)
		p.on(work, "more", "slots", 1)
		held = append(held, p.started())
		p.expectNothing(5 * time.Second)
		p.on(held[0].N, "complete")
		held[0] = p.started()

		p.on(work, "release")
		p.on(held[0].N, "complete")
		p.on(held[1].N, "complete")
		p.expectNothing(time.Minute)
		p.on(held[2].N, "complete")
		p.done(work, 204)
		stats, err := c.queue("q").Stats(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, 2, stats.Ready, "the verdicts are stored when the order is done")
		require.Zero(t, stats.Running)
	})
}

// Guarantee of agent: Blocked runtimes.
func TestBlockedWorkerKeepsOnlyWhatItHasStarted(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.enqueue(2)
		s := c.sidecar(Config{})
		p := s.connect()
		p.work("q", 4)
		started := p.started()
		unstarted := p.expect(eventHeld)
		p.block(true)
		began := time.Now()
		p.expectNothing(lateAfter)
		c.enqueue(1)

		other := s.connect()
		other.work("q", 4)
		other.started()
		require.Less(t, time.Since(began), 5*time.Second, "a silent caller is offered nothing")
		moved := other.started()
		require.Equal(t, unstarted.Item.ID, moved.Item.ID)
		require.Equal(t, 1, moved.Item.Attempt)
		require.WithinRange(t, time.Now(), began.Add(promiseMax), began.Add(20*time.Second))
		require.Equal(t, unstarted.N, p.expect(eventLost).N)

		again := other.started()
		require.Equal(t, started.Item.ID, again.Item.ID)
		require.Equal(t, 2, again.Item.Attempt)
		require.WithinDuration(t, began.Add(blockedMax), time.Now(), 5*time.Second)
		p.expect(eventLost)
		p.on(started.N, "complete")
		require.Contains(t, p.done(started.N, 410).Body.Detail, "stopped reading")
	})
}

func TestWorkerThatPingsAgainGetsWork(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		c.enqueue(1)
		p := c.sidecar(Config{}).connect()
		p.work("q", 2)
		first := p.started()
		p.block(true)
		p.expectNothing(time.Minute)
		c.enqueue(3)
		p.expectNothing(time.Minute)
		p.block(false)
		p.started()
		p.expectNothing(time.Minute)
		p.on(first.N, "complete")
		p.started()
		p.call(404, "get", "q", "query", "id="+first.Item.ID)
	})
}

// Guarantee of agent: Attempts.
func TestBrokenStreamFailsOnlyWhatItHasStarted(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.enqueue(3)
		s := c.sidecar(Config{})
		p := s.connect()
		p.work("q", 3)
		completed, failed, unstarted := p.started(), p.started(), p.expect(eventHeld)
		p.expectNothing(time.Second)
		p.disconnect()

		next := s.connect()
		next.call(204, "complete", completed.Receipt)
		next.work("q", 3)
		next.expectNothing(5 * time.Second)
		attempts := make(map[string]int)
		for range 2 {
			job := next.started().Item
			attempts[job.ID] = job.Attempt
		}
		require.Equal(t, map[string]int{failed.Item.ID: 2, unstarted.Item.ID: 1}, attempts)
		next.expectNothing(time.Minute)
	})
}

func TestLostJobKeepsItsSlotUntilItsVerdict(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.enqueue(1, queue.Timeout(5*time.Second))
		p := c.sidecar(Config{}).connect()
		p.work("q", 1)
		job := p.started()
		require.InDelta(t, 5250, job.Ends, 1000)
		require.False(t, p.expect(eventLost).Canceled)
		p.expectNothing(5 * time.Minute)
		p.on(job.N, "fail")
		again := p.started()
		require.Equal(t, 2, again.Item.Attempt)

		require.NoError(t, c.queue("q").Cancel(t.Context(), queue.ID(again.Item.ID)))
		require.True(t, p.expect(eventLost).Canceled)
		p.on(again.N, "complete")
		require.True(t, p.done(again.N, 410).Canceled)
	})
}

func TestFailureKeepsItsTracebackApartFromItsMessage(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.enqueue(1)
		p := c.sidecar(Config{}).connect()
		p.work("q", 1)
		job := p.started()
		traceback := "first line\n" + strings.Repeat("frame\n", 5000) + "last line"
		p.on(job.N, "fail", "data", "KeyError('x')", "traceback", traceback)
		require.Equal(t, "KeyError('x')", p.started().Item.LastError)
		status := p.call(200, "get", "q", "query", "id="+job.Item.ID).Body
		require.Equal(t, "KeyError('x')", status.LastError)
		require.Regexp(t, "^first line\n(frame\n)+…\n(frame\n)+last line$", status.Traceback)
	})
}

func TestRefusedVerdictFailsTheAttempt(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.enqueue(1)
		p := c.sidecar(Config{}).connect()
		p.work("q", 1)
		job := p.started()
		p.on(job.N, "complete", "query", "result=body", "data", "{")
		require.Contains(t, p.done(job.N, 410).Body.Detail, "must be JSON")
		require.Contains(t, p.started().Item.LastError, "the completion was refused")
	})
}

func TestDeletionOfATopicIsTransientForItsSubscriber(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		p := c.sidecar(Config{}).connect()
		n := p.order("subscribe", "t", "query", "max-age=1h")
		position := p.expect(eventPosition).Position
		require.NoError(t, pubsub.Delete(t.Context(), c.c, "t"))
		p.done(n, 503)
		p.call(404, "subscribe", "t", "position", position)
		p.order("subscribe", "t", "position", position, "query", "max-age=1h")
		p.expect(eventGap)
	})
}

func TestWorkerIsToldOfAnOutage(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		p := s.connect()
		p.work("q", 1)
		p.expectNothing(time.Minute)
		began := time.Now()
		s.cut(time.Minute)
		require.Equal(t, 503, p.expect(eventStopping).Status)
		require.LessOrEqual(t, time.Since(began), 30*time.Second)
	})
}

func TestMessageOnAStreamBlocksOnlyItsKey(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		topic := c.topic("t", pubsub.MaxAge(time.Hour), pubsub.WithPartitions(1))
		for _, value := range []string{"a1", "a2", "b1", "b2", "c1"} {
			_, err := topic.Publish(t.Context(), []byte(value), pubsub.Key(value[:1]))
			require.NoError(t, err)
		}
		p := c.sidecar(Config{}).connect()
		work := p.work("t", 3, "query", "group=g")
		held := make(map[string]int64)
		for range 3 {
			m := p.started()
			held[m.Item.Data] = m.N
		}
		p.on(held["b1"], "complete")
		second := p.started()
		require.Equal(t, "b2", second.Item.Data, "a slow message holds up no other key")
		p.on(held["a1"], "fail", "query", "delay=1m")
		p.on(second.N, "complete")
		p.on(held["c1"], "complete")
		p.expectNothing(50 * time.Second)
		for _, value := range []string{"a1", "a2"} {
			m := p.started()
			require.Equal(t, value, m.Item.Data)
			p.on(m.N, "complete")
		}
		p.on(work, "release")
		p.done(work, 204)
		p.work("t", 3, "query", "group=g")
		p.expectNothing(time.Minute)
	})
}

func TestBlockedConsumerLeavesItsGroup(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		topic := c.topic("t", pubsub.MaxAge(time.Hour))
		s := c.sidecar(Config{})
		blocked, other := s.connect(), s.connect()
		blocked.work("t", 4, "query", "group=g")
		other.work("t", 1, "query", "group=g")
		blocked.block(true)
		blocked.expectNothing(5 * time.Second)
		for i := range 20 {
			_, err := topic.Publish(t.Context(), nil, pubsub.Key(fmt.Sprint(i)))
			require.NoError(t, err)
		}
		for range 20 {
			m := other.started()
			require.Equal(t, 1, m.Item.Attempt)
			other.on(m.N, "complete")
		}
	})
}
