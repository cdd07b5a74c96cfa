//go:build integration

package sampler

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestLongTimeoutHidesNoOtherStall(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		one := queue.WithConcurrency(1)
		backlog := func(name string, jobs int, timeout time.Duration) (q *queue.Queue[int]) {
			for range jobs {
				q = r.queue(name, queue.Timeout(timeout))
			}
			return q
		}
		r.queue("hangs beside a long job")
		r.work(backlog("hangs beside a long job", 1, time.Hour), time.Hour, r.hang)
		r.work(backlog("each job times out", 5, 6*time.Minute), time.Hour, r.hang, one)
		r.work(backlog("each job snoozes", 3, time.Hour), time.Hour, func(ctx context.Context) error {
			backoff.Sleep(ctx, 4*time.Second)
			return queue.Snooze(time.Second)
		}, one)

		// One job is snoozed for longer than its timeout while others succeed, and then runs within it.
		var calls atomic.Int32
		late := backlog("long after a snooze", 1, 7*time.Minute)
		r.queue(late.Name(), queue.Delay(7*time.Minute))
		r.work(late, time.Hour, func(ctx context.Context) error {
			switch calls.Add(1) {
			case 1:
				return queue.Snooze(8 * time.Minute)
			case 2:
				return nil
			}
			return r.hang(ctx)
		})

		r.member.Elapse(13*time.Minute + 2*time.Second)
		require.ElementsMatch(t, []string{"hangs beside a long job", "each job times out", "each job snoozes"}, r.stalled(time.Hour))
	})
}

func TestQueuesThatAreNotStalled(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		one := queue.WithConcurrency(1)
		r.work(r.queue("idle"), 3*time.Minute, succeed)
		r.work(r.queue("delayed", queue.Delay(time.Hour)), time.Hour, succeed)
		r.work(r.queue("due after a long pause", queue.Delay(7*time.Minute)), time.Hour, takes(4*time.Minute))
		r.queue("behind a delayed job", queue.Group("g"), queue.Delay(time.Hour))
		r.work(r.queue("behind a delayed job", queue.Group("g")), time.Hour, succeed)
		r.work(r.queue("long by the job", queue.Timeout(time.Hour)), time.Hour, r.hang)
		r.queue("long by the worker")
		r.queue("long by the worker")
		long, err := queue.Open[int](r.ctx, r.client, "long by the worker", queue.WithTimeout(time.Hour))
		require.NoError(t, err)
		r.work(long, time.Hour, r.hang, one)
		r.queue("slow")
		r.queue("slow")
		r.work(r.queue("slow"), time.Hour, takes(290*time.Second), one)
		r.queue("no record of successes")

		for range 20 {
			r.queue("short-lived workers")
		}
		receiver := r.queue("short-lived workers")
		for range 11 {
			c := r.member.Client()
			q, err := queue.Open[int](r.ctx, c, receiver.Name())
			require.NoError(t, err)
			ctx, cancel := context.WithCancel(r.ctx)
			require.NoError(t, q.Run(ctx, func(context.Context, *queue.Job[int]) error { cancel(); return nil }, one))
			require.NoError(t, c.Close())
			r.member.Elapse(59 * time.Second)
			require.Empty(t, r.stalled(time.Hour))
		}
	})
}
