package queue_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/combined"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// numberedValues returns n different values that begin with a prefix.
func numberedValues(prefix string, n int) []string {
	values := make([]string, n)
	for i := range values {
		values[i] = prefix + strconv.Itoa(i)
	}
	return values
}

func (p *process) tryBulk(key string, values []string, opts ...queue.EnqueueOption) ([]queue.ID, error) {
	return fixture.EnqueueBulk(p.rig.t.Context(), p.Queue, key, values, opts...)
}

func (p *process) bulk(key string, values []string, opts ...queue.EnqueueOption) []queue.ID {
	ids, err := p.tryBulk(key, values, opts...)
	require.NoError(p.rig.t, err)
	return ids
}

// requireExactly checks that the queue has these jobs and no others.
func (p *process) requireExactly(ids []queue.ID, values []string) {
	p.rig.t.Helper()
	listed := p.list(queue.Filter{})
	require.Equal(p.rig.t, []int{len(values), len(values)}, []int{len(ids), len(listed)})
	payloads := make(map[queue.ID]string)
	for _, in := range listed {
		payloads[in.ID] = string(in.Payload)
	}
	for i, id := range ids {
		require.Equal(p.rig.t, strconv.Quote(values[i]), payloads[id])
	}
}

func TestBulkRequestStoresOneKeyForEachTransaction(t *testing.T) {
	large := strings.Repeat("x", 40<<10)
	for name, c := range map[string]struct {
		values      []string
		opts        []queue.EnqueueOption
		items, keys int
	}{
		"a few":         {numberedValues("", 32), nil, 32, 1},
		"a thousand":    {numberedValues("", 1000), []queue.EnqueueOption{queue.Priority(1)}, 32, 1},
		"the most":      {numberedValues("", combined.BulkJobsMax), nil, 32, 1},
		"a lone rest":   {numberedValues("", 33), nil, 17, 1},
		"options":       {numberedValues("", 200), []queue.EnqueueOption{queue.Attempts(3)}, 200, 3},
		"large":         {numberedValues(large, 30), nil, 30, 2},
		"large between": {append(append(numberedValues("a", 21), large), numberedValues("b", 20)...), nil, 22, 1},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithPriorities(2))
				ids := p.bulk("k", c.values, c.opts...)
				require.Equal(t, c.items, p.countKeys("q/q/i/"))
				require.Len(t, p.callerKeys(), c.keys)

				r.Elapse(combined.Window)
				require.Equal(t, ids, r.open().bulk("k", c.values, c.opts...))
				p.requireExactly(ids, c.values)
				r.Elapse(2 * time.Minute)
				require.Empty(t, p.callerKeys())
			})
		})
	}
}

func TestBulkRequestWithoutAKeyStoresNone(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		values := numberedValues("", 100)
		p.requireExactly(append(p.bulk("", values), p.bulk("", values)...), append(values, values...))
		require.Empty(t, p.callerKeys())
	})
}

func TestBulkKeyRefusesOtherJobs(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		values := numberedValues("", 100)
		ids := p.bulk("k", values, queue.Attempts(1))
		for _, other := range [][]string{values[:99], numberedValues("", 101), append(values[:99:99], "last")} {
			require.ErrorIs(t, errorOf(p.tryBulk("k", other, queue.Attempts(1))), combined.ErrOtherJobs)
		}
		for _, other := range []queue.EnqueueOption{queue.Group("g"), queue.Tenant("t")} {
			require.ErrorIs(t, errorOf(p.tryBulk("k", values, other)), combined.ErrOtherJobs)
		}
		p.requireExactly(ids, values)
	})
}

func TestInvalidJobKeepsAWholeBulkRequestOut(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		_, err := p.tryBulk("k", append(numberedValues("", 100), strings.Repeat("x", 1<<20)), queue.Attempts(1))
		require.ErrorIs(t, err, queue.ErrTooLarge)
		require.ErrorContains(t, err, "job 101 of 101")
		for _, bad := range []queue.EnqueueOption{queue.Priority(1), queue.Unique("u")} {
			require.ErrorIs(t, errorOf(p.tryBulk("", []string{"a"}, bad)), queue.ErrOption)
		}
		p.requireExactly(nil, nil)
		require.Empty(t, p.callerKeys())
	})
}

// The repetition has no options, so it would divide the jobs differently.
func TestRepeatedBulkRequestAddsOnlyTheRest(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithMaxLength(200))
		values := numberedValues("", 300)
		var partial *combined.PartialError
		for range 2 { // the second finds its jobs although the queue has no room for them
			_, err := p.tryBulk("k", values, queue.Attempts(1))
			require.ErrorIs(t, err, queue.ErrFull)
			require.ErrorAs(t, err, &partial)
			require.Len(t, partial.IDs, 180)
		}
		ids := r.open().bulk("k", values)
		require.Equal(t, fmt.Sprint(partial.IDs), fmt.Sprint(ids[:180]))
		p.requireExactly(ids, values)
	})
}

func TestLateTransactionOfABulkRequestAddsNothing(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		values := numberedValues("", 200)
		ctx, giveUp := context.WithCancel(t.Context())
		defer giveUp()
		var late func()
		p := r.openWithBatchHook(func(n int, send func()) bool {
			if n == 2 {
				late = send
				giveUp()
			}
			return n == 1
		})
		_, err := fixture.EnqueueBulk(ctx, p.Queue, "k", values, queue.Attempts(1))
		require.ErrorIs(t, err, client.ErrUncertain)

		ids := r.open().bulk("k", values, queue.Attempts(1))
		late()
		p.requireExactly(ids, values)
	})
}

func TestBulkJobsOfAGroupRunInOrder(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		values := numberedValues("", 200)
		p.bulk("k", values, queue.Group("g"))
		p.work(func(_ context.Context, job *queue.Job[string]) error {
			assert.Equal(t, strconv.Itoa(r.add("ran", 1)-1), job.Value)
			return nil
		}, queue.WithConcurrency(8))
		r.Elapse(time.Minute)
		require.Equal(t, len(values), r.count("ran"))
	})
}

func TestSlowBulkJobsReachIdleWorkers(t *testing.T) {
	for _, jobs := range []int{8, 40, 1000} {
		t.Run(fmt.Sprint(jobs, " jobs"), func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				const workers = 8
				for range workers {
					r.open().work(func(ctx context.Context, _ *queue.Job[string]) error {
						r.add("started", 1)
						<-ctx.Done()
						return nil
					}, queue.WithConcurrency(1), queue.WithDrainTimeout(time.Millisecond))
				}
				r.Elapse(5 * time.Second)
				r.open().bulk("k", numberedValues("", jobs))
				r.Elapse(time.Second)
				require.Equal(t, workers, r.count("started"))
			})
		})
	}
}

// repeatBulk sends a request to any process until it has succeeded, and reports its IDs.
func (c *combinedTrial) repeatBulk(key string, values []string) {
	for attempt := range 100 {
		bubble.Sleep(c.upTo(40))
		var opts []queue.EnqueueOption
		if c.intN(3) > 0 { // which divides the jobs differently
			opts = append(opts, queue.Attempts(5))
		}
		ctx, cancel := context.WithTimeout(c.t.Context(), c.upTo(30*(attempt+1)))
		ids, err := fixture.EnqueueBulk(ctx, c.anyQueue(), key, values, opts...)
		cancel()
		if partial, ok := errors.AsType[*combined.PartialError](err); ok {
			c.add("partial", 1)
			for _, id := range partial.IDs {
				ids = append(ids, queue.ID(id))
			}
		}
		for i, id := range ids {
			c.report(values[i], id)
		}
		if err == nil {
			return
		}
		assert.NotErrorIs(c.t, err, combined.ErrOtherJobs)
	}
	c.t.Errorf("the request %s has no outcome", key)
}

func TestBulkJobsAreAddedOnceUnderFaults(t *testing.T) {
	partial := 0
	for seed := range testrun.Size[uint64](5, 20, 200) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withRig(t, func(_ *testing.T, r *rig) {
				c := &combinedTrial{rig: r, random: rand.New(rand.NewPCG(seed, 0)), reported: make(map[string]queue.ID)}
				p := r.open(queue.WithShards(2))
				for i := range c.processes {
					c.processes[i] = r.connect(grpc.WithUnaryInterceptor(c.intercept)).reopen()
				}
				var values []string
				for _, key := range numberedValues("key", 4) {
					own := numberedValues(key+"/", 300)
					values = append(values, own...)
					for range 2 {
						c.calls.Go(func() { c.repeatBulk(key, own) })
					}
				}
				c.calls.Wait()
				c.late.Wait()
				var ids []queue.ID
				for _, value := range values {
					ids = append(ids, c.reported[value])
				}
				p.requireExactly(ids, values)
				partial += r.count("partial")
			})
		})
	}
	require.Positive(t, partial)
}
