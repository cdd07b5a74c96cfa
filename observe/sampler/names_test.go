package sampler

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/membership"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// awaitNames samples until the names, without times and tokens, are as wanted.
func awaitNames(t *testing.T, s *Sampler, want string) Names {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for {
		names, err := s.Names(t.Context())
		require.NoError(t, err)
		var got string
		for _, lines := range [][]Line{names.Locks, names.Elections} {
			for _, l := range lines {
				got += fmt.Sprintf("%s %s %s %d+%d; ", l.Kind, l.Name, l.Owner, l.Holders, l.Waiters)
			}
		}
		if got += fmt.Sprint(names.Barriers, names.Services); got == want || !backoff.Sleep(ctx, s.conf.Interval) {
			require.Equal(t, want, got)
			return names
		}
	}
}

// One sampler finds the recipes by following the changes, and one by its first scan.
func TestNames(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var waiters sync.WaitGroup
		defer waiters.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c := servertest.One(t).Client().Namespace("app/")
		start := func() *Sampler {
			s := New(c, Config{Interval: 20 * time.Millisecond})
			t.Cleanup(s.Close)
			return s
		}
		following := start()
		awaitNames(t, following, "[] []")
		for i := range 2 * scanPage / 100 { // the recipes lie on different pages of the scan
			var puts []client.Op
			for j := range 100 {
				puts = append(puts, client.OpPut(fmt.Sprintf("data/%d/%d", i, j), nil))
			}
			_, err := c.Txn().Then(puts...).Commit(ctx)
			require.NoError(t, err)
		}
		ok := func(_ any, err error) { t.Helper(); require.NoError(t, err) }
		first, second := lock.WithOwner("first"), lock.WithOwner("second")
		other, err := c.NewSession(ctx)
		require.NoError(t, err)
		held, err := lock.New(c, "mutex", first).Acquire(ctx)
		require.NoError(t, err)
		waiters.Go(func() { _, _ = lock.New(c, "mutex", second, lock.WithSession(other)).Acquire(ctx) })
		ok(lock.NewRW(c, "rw", first).RLock(ctx))
		ok(lock.NewRW(c, "rw", second).ULock(ctx))
		waiters.Go(func() { _, _ = lock.NewRW(c, "rw", second).Lock(ctx) })
		ok(lock.NewSemaphore(c, "sem", 3, first).Acquire(ctx, 2))
		waiters.Go(func() { _, _ = lock.NewSemaphore(c, "sem", 3, second).Acquire(ctx, 2) })
		ok(election.New[string](c, "boss", election.WithIdentity("me")).Campaign(ctx, ""))
		ok(barrier.NewLatch(c, "latch").Init(ctx, 2))
		ok(barrier.NewCyclic(c, "cyclic", 2).Join(ctx))
		ok(discovery.Register(ctx, c, discovery.Instance[int]{Service: "api", Addr: "a:1"}))
		ok(membership.Join(ctx, c, "fleet", "m", 0))

		const rest = "rwlock rw first 2+1; semaphore sem first 1+1; election boss me 1+0; [cyclic latch] [{api service 1 0} {fleet membership 1 0}]"
		require.False(t, awaitNames(t, following, "lock mutex first 1+1; "+rest).Locks[0].Earlier)
		scanning := start()
		found := awaitNames(t, scanning, "lock mutex first 1+1; "+rest).Locks
		info, err := lock.Inspect(ctx, c, "mutex")
		require.NoError(t, err)
		require.WithinDuration(t, info.Holders[0].Since, found[0].Since, 0)
		require.False(t, found[0].Earlier)
		require.True(t, found[1].Earlier, "a read-write lock stores no time")

		released := time.Now()
		require.NoError(t, held.Release(ctx))
		next := awaitNames(t, scanning, "lock mutex second 1+0; "+rest).Locks[0]
		require.False(t, next.Earlier)
		require.WithinRange(t, next.Since, released, time.Now(), "the time of waiting does not count")
	})
}

func TestNamesAmongJobsAndMessages(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), servertest.One(t).Client()
		q, queueErr := queue.Open[int](ctx, c, "mail")
		topic, topicErr := pubsub.Open[int](ctx, c, "news", pubsub.Unlimited())
		held, lockErr := lock.New(c, "q/mail", lock.WithOwner("a")).Acquire(ctx)
		require.NoError(t, errors.Join(queueErr, topicErr, lockErr))
		for i := range 2 * scanPage / 50 { // more than a page of the scan
			_, queueErr := q.EnqueueBatch(ctx, make([]queue.Item[int], 50)...)
			_, topicErr := topic.Publish(ctx, i)
			require.NoError(t, errors.Join(queueErr, topicErr))
		}
		s := New(c, Config{Interval: 20 * time.Millisecond})
		defer s.Close()
		since := awaitNames(t, s, "lock q/mail a 1+0; [] []").Locks[0].Since

		_, queueErr = lock.New(c, "q/z", lock.WithOwner("b")).Acquire(ctx)
		_, topicErr = lock.New(c, "topic/z", lock.WithOwner("c")).Acquire(ctx)
		require.NoError(t, errors.Join(queueErr, topicErr))
		const rest = "lock q/z b 1+0; lock topic/z c 1+0; [] []"
		require.Equal(t, since, awaitNames(t, s, "lock q/mail a 1+0; "+rest).Locks[0].Since)
		require.NoError(t, held.Release(ctx))
		awaitNames(t, s, rest)
	})
}

func TestGrowth(t *testing.T) {
	at := func(seconds int, value int64) Point { return Point{time.Unix(int64(seconds), 0), value} }
	require.Zero(t, History{}.Growth(time.Minute))
	require.Zero(t, History{at(0, 0), at(5, 500)}.Growth(time.Minute), "too short to tell")
	require.InDelta(t, 2, History{at(0, 900), at(100, 10), at(160, 130)}.Growth(time.Minute), 0.001)
}
