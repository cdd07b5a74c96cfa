package queue_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
)

const (
	crowdedQuota   = 4 << 20
	crowdedBackoff = 5 * time.Second
)

// crowded is a queue below a quota. Job i has the value i. It is packed, or in a group with one other job.
type crowded struct {
	t      *testing.T
	client *client.Client
	queue  *queue.Queue[int]
	done   atomic.Int64
}

func newCrowded(t *testing.T, cluster *servertest.Cluster, kind string, jobs int, opts ...queue.Option) *crowded {
	c := cluster.Client()
	opts = append(opts, queue.WithShards(1), queue.WithBackoff(func(int) time.Duration { return crowdedBackoff }))
	q, err := queue.Open[int](t.Context(), c.Namespace("shop/"), "mail", opts...)
	require.NoError(t, err)
	p, err := q.Producer()
	require.NoError(t, err)
	for i := range jobs {
		var group []queue.EnqueueOption
		if kind == "group" {
			group = append(group, queue.Group(strconv.Itoa(i/2)))
		}
		_, err := p.Send(t.Context(), i, group...)
		require.NoError(t, err)
	}
	require.NoError(t, p.Close(t.Context()))
	return &crowded{t: t, client: c, queue: q}
}

func (c *crowded) setQuota(limit int64) {
	require.NoError(c.t, c.client.SetQuota(c.t.Context(), "shop/", limit))
}

// fill adds other data until almost half of the reserve is in use.
func (c *crowded) fill() {
	const size = 32 << 10
	usage, err := c.client.Usage(c.t.Context())
	require.NoError(c.t, err)
	for i := range (crowdedQuota+2<<20-usage.Used)/(size+512) - 1 {
		key := fmt.Sprint("shop/filler/", i)
		_, err := c.client.Put(c.t.Context(), key, make([]byte, size))
		if errors.Is(err, client.ErrNoSpace) { // the store's reserve opens with the alarm that this has raised
			_, err = c.client.Put(client.WithReserve(c.t.Context()), key, make([]byte, size))
		}
		require.NoError(c.t, err)
	}
}

// work runs a worker until stop is called.
func (c *crowded) work(slots int, fails func(*queue.Job[int]) bool) (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	ended := make(chan error, 1)
	go func() {
		ended <- c.queue.Run(ctx, func(_ context.Context, j *queue.Job[int]) error {
			if fails(j) {
				return errors.New("connection refused")
			}
			c.done.Add(1)
			return nil
		}, queue.WithConcurrency(slots))
	}()
	return func() {
		cancel()
		require.NoError(c.t, <-ended)
	}
}

// The keys of retries leave enough of the reserve for the queue to drain when its handler works again.
func TestRetriesLeaveRoomToDrain(t *testing.T) {
	for _, tc := range []struct{ kind, quota string }{{"packed", "prefix"}, {"group", "prefix"}, {"packed", "store"}} {
		t.Run(tc.kind+"/"+tc.quota, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				const jobs = 7000
				var c *crowded
				if tc.quota == "store" {
					c = newCrowded(t, smallStore(t, 2), tc.kind, jobs)
				} else {
					c = newCrowded(t, servertest.One(t), tc.kind, jobs)
					c.setQuota(crowdedQuota)
				}
				c.fill()

				recovery := time.Now().Add(4 * crowdedBackoff)
				var mu sync.Mutex // protects the next three
				var calls [jobs]int
				var due [jobs]time.Time
				var done [jobs]bool
				fails := func(j *queue.Job[int]) bool {
					mu.Lock()
					defer mu.Unlock()
					i := j.Value
					calls[i]++
					assert.Equal(t, calls[i], j.Attempt, "attempt of job %d", i)
					assert.False(t, time.Now().Before(due[i]), "backoff of job %d", i)
					assert.False(t, tc.kind == "group" && i%2 == 1 && !done[i-1], "order of job %d", i)
					due[i] = time.Now().Add(crowdedBackoff - time.Millisecond)
					done[i] = time.Now().After(recovery)
					return !done[i]
				}
				stop := c.work(32, fails)
				time.Sleep(5 * crowdedBackoff / 2)
				stopping := time.Now()
				stop()
				assert.Less(t, time.Since(stopping), time.Second, "the drain waits for no retry")

				defer c.work(32, fails)()
				time.Sleep(6 * crowdedBackoff)
				require.EqualValues(t, jobs, c.done.Load())
			})
		})
	}
}

// A few jobs that always fail keep no slot, even far above a quota that was lowered.
func TestFailingJobsDoNotBlockAFullPrefix(t *testing.T) {
	for _, kind := range []string{"packed", "group"} {
		for _, limit := range []int64{crowdedQuota, crowdedQuota / 4} {
			t.Run(fmt.Sprint(kind, "/", limit), func(t *testing.T) {
				t.Parallel()
				bubble.Test(t, func(t *testing.T) {
					c := newCrowded(t, servertest.One(t), kind, 100)
					c.fill()
					c.setQuota(limit)
					defer c.work(1, func(j *queue.Job[int]) bool { return j.Value < 20 })()
					time.Sleep(crowdedBackoff - time.Second)
					require.EqualValues(t, 80, c.done.Load())
				})
			})
		}
	}
}

// A job that is retried in its slot becomes a dead letter as usual, and leaves the slot as soon as there is room.
func TestRetryWithoutRoomLeavesItsSlot(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newCrowded(t, servertest.One(t), "packed", 640, queue.WithMaxAttempts(2))
		c.setQuota(crowdedQuota)
		c.fill()
		var calls atomic.Int64
		defer c.work(1, func(j *queue.Job[int]) bool {
			calls.Add(1)
			return j.Value < 600
		})()
		time.Sleep(crowdedBackoff + time.Second)
		require.Zero(t, c.done.Load())

		c.setQuota(2 * crowdedQuota)
		time.Sleep(crowdedBackoff - 1500*time.Millisecond)
		require.EqualValues(t, 40, c.done.Load())
		time.Sleep(3 * crowdedBackoff)
		require.EqualValues(t, 2*600+40, calls.Load())
	})
}
