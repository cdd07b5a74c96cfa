package queue_test

import (
	"context"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// collect receives up to n jobs, acknowledges them, and returns their values and how long Receive took.
func (p *process) collect(ctx context.Context, n int, collect time.Duration) (values []string, took time.Duration) {
	t := p.rig.t
	began := time.Now()
	jobs, cleanup, err := p.Receive(ctx, n, queue.WithCollectTime(collect))
	require.NoError(t, err)
	defer cleanup()
	took = time.Since(began)
	for _, j := range jobs {
		values = append(values, j.Value)
		require.NoError(t, j.Ack(t.Context()))
	}
	return values, took
}

// enqueueEvery enqueues n jobs in the background, each after an interval.
func (p *process) enqueueEvery(interval time.Duration, n int) {
	p.rig.background(func(ctx context.Context) error {
		for i := range n {
			p.rig.Elapse(interval)
			if _, err := p.Enqueue(context.WithoutCancel(ctx), fmt.Sprint(i)); err != nil {
				return err
			}
		}
		return nil
	})
}

func TestReceiveCollectsFromItsFirstJobOn(t *testing.T) {
	for name, c := range map[string]struct {
		n, want int
		collect time.Duration
		takes   time.Duration
	}{
		"until the time":   {n: 100, collect: 3500 * time.Millisecond, want: 4, takes: 4500 * time.Millisecond},
		"until it is full": {n: 3, collect: math.MaxInt64, want: 3, takes: 3 * time.Second},
		"only briefly":     {n: 100, want: 1, takes: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				r.open().enqueueEvery(time.Second, 6)
				values, took := r.open().collect(t.Context(), c.n, c.collect)
				require.Len(t, values, c.want)
				require.InDelta(t, c.takes, took, float64(300*time.Millisecond))
			})
		})
	}
}

func TestReceiveCollectsForHalfOfADeadline(t *testing.T) {
	const limit = 10 * time.Second
	for name, c := range map[string]struct {
		open     []queue.Option
		enqueue  []queue.EnqueueOption
		deadline time.Duration
	}{
		"timeout of the worker": {open: []queue.Option{queue.WithTimeout(limit)}, deadline: time.Hour},
		"timeout of the job":    {enqueue: []queue.EnqueueOption{queue.Timeout(limit)}, deadline: time.Hour},
		"context":               {deadline: limit},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(c.open...)
				p.enqueue("lone", c.enqueue...)
				ctx, cancel := context.WithTimeout(t.Context(), c.deadline)
				defer cancel()
				values, took := p.collect(ctx, 100, time.Minute)
				require.Equal(t, []string{"lone"}, values)
				require.InDelta(t, limit/2, took, float64(300*time.Millisecond))
			})
		})
	}
}

func TestReceiveLeavesOutAJobThatIsCanceledWhileItCollects(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		id := p.enqueue("canceled")
		p.enqueue("second", queue.Delay(3*time.Second))
		p.enqueue("third", queue.Delay(5*time.Second))
		r.background(func(ctx context.Context) error {
			r.Elapse(time.Second)
			return p.Cancel(ctx, id)
		})
		values, _ := r.open().collect(t.Context(), 2, time.Minute)
		require.Equal(t, []string{"second", "third"}, values)
	})
}

func TestReceiveCollectsAgainAfterALostSession(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		p.enqueue("x")
		r.background(func(context.Context) error {
			r.Elapse(time.Second)
			p.cut(15 * time.Second)
			return nil
		})
		values, _ := p.collect(t.Context(), 2, time.Minute)
		require.Equal(t, []string{"x"}, values)
	})
}

func TestCollectTimeIsRefusedWhereItHasNoEffect(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		require.ErrorContains(t, p.Run(t.Context(), nil, queue.WithCollectTime(time.Second)), "only Receive")
		_, _, err := p.Receive(t.Context(), 1, queue.WithCollectTime(-time.Second))
		require.ErrorIs(t, err, queue.ErrOption)
	})
}
