package queue_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// next returns the process with the queue "next".
func (p *process) next(opts ...queue.Option) *process {
	q, err := queue.Open[string](p.rig.t.Context(), p.client, "next", opts...)
	require.NoError(p.rig.t, err)
	return &process{Queue: q, rig: p.rig, client: p.client, cut: p.cut}
}

// createOrder stores an order and its job unless the order exists. If overtaken, another caller does so after the read.
func (p *process) createOrder(tx *client.Tx, overtaken bool, opts ...queue.EnqueueOption) error {
	if _, err := tx.Get("order"); !errors.Is(err, client.ErrNotFound) {
		return err
	}
	if overtaken {
		assert.NoError(p.rig.t, p.client.Update(tx.Context(), func(tx *client.Tx) error { return p.createOrder(tx, false, opts...) }))
	}
	tx.Put("order", nil)
	return errorOf(p.EnqueueTx(tx, "ship", opts...))
}

func TestRefusalAfterOutdatedReadsIsAConflict(t *testing.T) {
	t.Parallel()
	for name, key := range map[string]string{"duplicate": "order", "full": ""} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithMaxLength(1))
				require.NoError(t, p.client.Update(t.Context(), func(tx *client.Tx) error { return p.createOrder(tx, true, queue.Unique(key)) }))
				require.Equal(t, 1, p.stats().Ready)
			})
		})
	}
	t.Run("handler", func(t *testing.T) {
		withRig(t, func(t *testing.T, r *rig) {
			p := r.open(queue.WithMaxAttempts(1))
			next := p.next()
			id := p.enqueue("job", queue.KeepResult(time.Minute))
			p.work(func(_ context.Context, j *queue.Job[string]) error {
				return next.createOrder(j.Tx(), true, queue.Unique("order"))
			})
			require.NoError(t, errorOf(p.Wait(t.Context(), id)))
			require.Equal(t, []int{0, 1}, []int{p.stats().Dead, next.stats().Ready})
		})
	})
}

func TestHandlerCannotCommitItsTransaction(t *testing.T) {
	t.Parallel()
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithMaxAttempts(1))
		id := p.enqueue("job")
		p.work(func(ctx context.Context, j *queue.Job[string]) error {
			j.Tx().Put("charge", nil)
			return errorOf(j.Tx().In(p.client).Commit(ctx))
		})
		r.Elapse(2 * time.Second)
		require.Contains(t, p.get(id).LastError, "return nil from the handler")
		require.ErrorIs(t, errorOf(p.client.GetOne(t.Context(), "charge")), client.ErrNotFound)
	})
}

func TestHandlerRunsAgainOnlyIfAUniqueKeyBecomesFreeOrTaken(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		until         queue.Until
		before, after bool // whether the key is taken at the first EnqueueTx, and at the commit
		refused       bool
		runs, ready   int
	}{
		"new holder":  {before: true, after: true, refused: true, runs: 1, ready: 1},
		"freed":       {before: true, runs: 2, ready: 1},
		"window ends": {until: queue.Window(5 * time.Second), before: true, refused: true, runs: 1},
		"taken":       {after: true, refused: true, runs: 2, ready: 1},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithMaxAttempts(1))
				next, key := p.next(), queue.Unique("k", c.until)
				if c.before {
					next.enqueue("holder", key)
				}
				id := p.enqueue("job", queue.KeepResult(time.Minute))
				p.work(func(ctx context.Context, j *queue.Job[string]) error {
					_, err := next.EnqueueTx(j.Tx(), "staged", key)
					if r.add("runs", 1) == 1 {
						assert.NoError(t, errorOf(next.Purge(ctx, queue.Filter{})))
						r.Elapse(10 * time.Second)
						if c.after {
							next.enqueue("next holder", key)
						}
					}
					return j.SetResult(errors.Is(err, queue.ErrDuplicate))
				})
				refused, err := p.Wait(t.Context(), id)
				require.NoError(t, err)
				require.Equal(t, fmt.Sprint(c.refused), string(refused.Value))
				require.Equal(t, c.runs, r.count("runs"))
				require.Equal(t, c.ready, next.stats().Ready)
			})
		})
	}
}

func TestPackedJobsMakeRoomForTheirSuccessors(t *testing.T) {
	t.Parallel()
	withRig(t, func(t *testing.T, r *rig) {
		r.open().pack("a", "b", "c")
		p := r.open(queue.WithMaxLength(3))
		p.work(func(_ context.Context, j *queue.Job[string]) error {
			return errorOf(p.EnqueueTx(j.Tx(), "next", queue.Delay(time.Hour)))
		})
		r.Elapse(5 * time.Second)
		require.Zero(t, p.stats().Failures.Total)
		require.Equal(t, 3, p.stats().Delayed)
	})
}

func TestHandlerThatStagesOnAFullStoreRunsOnce(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		member := fixture.Start(t, func(c *server.Config) { c.QuotaBytes = 4 << 20 })
		r := &rig{Member: member, t: t, counts: make(map[string]int)}
		ctx, p, full := t.Context(), r.open(), make(chan struct{})
		next := p.next()
		id := p.enqueue("job", queue.KeepResult(time.Minute))
		p.work(func(_ context.Context, j *queue.Job[string]) error {
			r.add("runs", 1)
			<-full
			return errorOf(next.EnqueueTx(j.Tx(), strings.Repeat("x", 100<<10)))
		})
		r.Elapse(2 * time.Second)
		var err error
		for i := 0; err == nil; i++ {
			_, err = p.client.Put(ctx, fmt.Sprint("filler/", i), make([]byte, 64<<10))
		}
		require.ErrorIs(t, err, client.ErrNoSpace)
		close(full)
		r.Elapse(5 * time.Second)
		require.Zero(t, next.stats().Ready)
		require.NoError(t, errorOf(p.client.Delete(ctx, "filler/", client.Prefix())))
		require.NoError(t, p.client.Compact(ctx, p.client.Seen()))
		require.NoError(t, errorOf(p.Wait(ctx, id)))
		require.Equal(t, []int{1, 1}, []int{r.count("runs"), next.stats().Ready})
	})
}

func TestTimesOfAStagedJobCountFromTheCommit(t *testing.T) {
	t.Parallel()
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		tx := p.client.Begin(t.Context())
		require.NoError(t, errorOf(p.EnqueueTx(tx, "ttl", queue.TTL(5*time.Second))))
		require.NoError(t, errorOf(p.EnqueueTx(tx, "delay", queue.Delay(5*time.Second), queue.Unique("k"))))
		require.Equal(t, 3, tx.Len())
		r.Elapse(6 * time.Second)
		require.NoError(t, errorOf(tx.Commit(t.Context())))
		p.work(func(_ context.Context, j *queue.Job[string]) error {
			r.add(j.Value, 1)
			return nil
		})
		r.Elapse(3 * time.Second)
		require.Equal(t, []int{1, 0}, []int{r.count("ttl"), r.count("delay")})
	})
}

func TestStagedJobsShareTheirConditions(t *testing.T) {
	t.Parallel()
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open().next(queue.WithShards(4))
		tx := p.client.Begin(t.Context())
		for i := range 115 {
			tx.If(client.Missing(fmt.Sprint("order/", i)))
			require.NoError(t, errorOf(p.EnqueueTx(tx, "ship")))
		}
		require.NoError(t, errorOf(tx.Commit(t.Context())))
		require.Equal(t, 115, p.stats().Ready)
	})
}

func TestStagedJobOutlivesTheLeaseOfItsWindow(t *testing.T) {
	t.Parallel()
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		tx := p.client.Begin(t.Context())
		require.NoError(t, errorOf(p.EnqueueTx(tx, "job", queue.Unique("k", queue.Window(time.Second)))))
		tx.StageLate(0, func(_ context.Context, round int) ([]client.Compare, []client.Op, error) {
			if round == 0 { // the job has its lease, and the request is held up
				r.Elapse(4 * time.Second)
			}
			return nil, nil, nil
		})
		require.NoError(t, errorOf(tx.Commit(t.Context())))
		require.Equal(t, 1, p.stats().Ready)
	})
}

func TestStagedJobIsFoundInAQueueThatWasCreatedAgain(t *testing.T) {
	t.Parallel()
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		var id queue.ID
		require.NoError(t, p.client.Update(t.Context(), func(tx *client.Tx) (err error) {
			id, err = p.EnqueueTx(tx, "job", queue.Group("g"))
			if r.add("runs", 1) == 1 {
				require.NoError(t, queue.Delete(t.Context(), p.client, "q"))
				p.reopen(queue.WithShards(7))
			}
			return err
		}))
		require.Equal(t, id, p.get(id).ID)
	})
}

func TestMaxLengthHoldsForASlowTransaction(t *testing.T) {
	t.Parallel()
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithMaxLength(1))
		err := p.client.Update(t.Context(), func(tx *client.Tx) error {
			_, err := p.EnqueueTx(tx, "slow")
			if r.add("runs", 1) == 1 {
				p.enqueue("takes the room when the reservation lapses")
			}
			return err
		})
		require.ErrorIs(t, err, queue.ErrFull)
		require.Equal(t, 1, p.stats().Ready)
	})
}
