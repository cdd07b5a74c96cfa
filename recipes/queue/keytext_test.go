package queue_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// list returns the jobs that a filter selects.
func (p *process) list(f queue.Filter) (jobs []queue.Info) {
	for in, err := range p.Items(p.rig.t.Context(), f) {
		require.NoError(p.rig.t, err)
		jobs = append(jobs, in)
	}
	return jobs
}

// succeed completes the jobs that are ready.
func (p *process) succeed() {
	stop := p.work(func(context.Context, *queue.Job[string]) error { return nil }, queue.WithConcurrency(200))
	p.rig.Elapse(5 * time.Second)
	stop()
}

func TestInfoShowsTheUniqueKeyInEveryState(t *testing.T) {
	long := strings.Repeat("é", 1<<20)
	for name, c := range map[string]struct {
		opts []queue.EnqueueOption
		want string
	}{
		"none":    {nil, ""},
		"plain":   {[]queue.EnqueueOption{queue.Unique("k")}, "k"},
		"binary":  {[]queue.EnqueueOption{queue.Unique("\xff\x00")}, "\xff\x00"},
		"start":   {[]queue.EnqueueOption{queue.Unique("k", queue.Start())}, "k"},
		"window":  {[]queue.EnqueueOption{queue.Unique("k", queue.Window(time.Hour))}, "k"},
		"replace": {[]queue.EnqueueOption{queue.Unique("k"), queue.Replace()}, "k"},
		"long":    {[]queue.EnqueueOption{queue.Unique(long)}, strings.Repeat("é", 126) + "…"},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(1), queue.WithMaxAttempts(2), every(time.Minute))
				require.NoError(t, p.KeepFinished(t.Context(), time.Hour, 10))
				id := p.enqueue("x", c.opts...)
				check := func(state queue.State) {
					t.Helper()
					listed := p.list(queue.Filter{State: state})
					require.Len(t, listed, 1, state)
					require.Equal(t, c.want, listed[0].Unique, state)
					require.Equal(t, c.want, p.get(id).Unique, state)
				}
				check(queue.Ready)

				stop := p.work(func(context.Context, *queue.Job[string]) error { return errors.New("no") })
				r.Elapse(10 * time.Second)
				check(queue.Delayed)
				r.Elapse(2 * time.Minute)
				check(queue.Dead)
				stop()

				_, err := p.Dead().Redrive(t.Context(), id)
				require.NoError(t, err)
				check(queue.Ready)
				p.succeed()
				check(queue.Succeeded)
			})
		})
	}
}

func TestRepeatShowsTheKeyThatTheCopyHolds(t *testing.T) {
	for name, c := range map[string]struct {
		first  queue.EnqueueOption
		second []queue.EnqueueOption
		want   string
	}{
		"copied":  {queue.Unique("k"), nil, "k"},
		"long":    {queue.Unique(strings.Repeat("k", 300)), nil, strings.Repeat("k", 253) + "…"},
		"another": {queue.Unique("k"), []queue.EnqueueOption{queue.Unique("l")}, "l"},
		"dropped": {queue.Unique("k"), []queue.EnqueueOption{queue.Unique("")}, ""},
		"window":  {queue.Unique("k", queue.Window(time.Hour)), nil, ""},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(1))
				p.enqueue("x", c.first)
				p.work(func(_ context.Context, j *queue.Job[string]) error {
					_, err := p.Repeat(j, append(c.second, queue.Delay(time.Hour))...)
					assert.NoError(t, err)
					return nil
				})
				r.Elapse(5 * time.Second)
				copies := p.list(queue.Filter{State: queue.Delayed})
				require.Len(t, copies, 1)
				require.Equal(t, c.want, copies[0].Unique)
			})
		})
	}
}

func TestTheUniqueKeyDoesNotLowerTheLimitOfAPayload(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		largest := strings.Repeat("x", 1<<20-256-len(`""`))
		p.enqueue(largest, queue.Unique(strings.Repeat("k", 256)))
		_, err := p.Enqueue(t.Context(), largest+"x")
		require.ErrorIs(t, err, queue.ErrTooLarge)
	})
}
