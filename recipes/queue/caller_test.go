package queue_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/internal/traceback"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// pullFor runs a loop over Jobs for the process pid on the host "web", and finishes each job with h's result.
func (p *process) pullFor(pid, concurrency int, h func(*queue.Delivery[string]) error) (stop func()) {
	return p.rig.background(func(ctx context.Context) error {
		ctx = caller.With(ctx, caller.Process{Host: "web", PID: pid})
		for d, err := range p.Jobs(ctx, queue.WithConcurrency(concurrency)) {
			if err != nil {
				return nil // ctx has ended
			}
			if err := d.Finish(ctx, h(d)); err != nil {
				return err
			}
		}
		return nil
	})
}

func TestWorkersOfOneSessionNameTheirCallers(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		workers := func() (names []string) {
			r.Elapse(time.Second)
			for _, w := range p.stats().Workers {
				names = append(names, fmt.Sprintf("%s/%d with %d", w.Host, w.PID, w.Concurrency))
			}
			return names
		}
		succeed := func(*queue.Delivery[string]) error { return nil }
		p.pullFor(1, 4, succeed)
		p.pullFor(1, 4, succeed)
		stop := p.pullFor(2, 16, succeed)
		require.ElementsMatch(t, []string{"web/1 with 4", "web/1 with 4", "web/2 with 16"}, workers())
		stop()
		require.Equal(t, []string{"web/1 with 4", "web/1 with 4"}, workers())
	})
}

func TestAttemptsNameTheirCaller(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(every(time.Second), queue.WithMaxAttempts(2))
		require.NoError(t, p.KeepFinished(t.Context(), time.Hour, 100))
		p.pullFor(7, 1, func(d *queue.Delivery[string]) error {
			if d.Value == "fails" {
				return errors.New("boom")
			}
			return nil
		})
		succeeds := p.enqueue("succeeds")
		fails := p.enqueue("fails")
		r.Elapse(time.Minute)

		require.Equal(t, "web:7", p.get(succeeds).Worker)
		dead := p.get(fails)
		require.Equal(t, queue.Dead, dead.State)
		require.Len(t, dead.History, 2)
		for _, attempt := range dead.History {
			require.Equal(t, "web:7", attempt.Worker)
		}
	})
}

func TestFailureKeepsItsTraceback(t *testing.T) {
	const message = "KeyError('xref')"
	frames := func(n int) string {
		return strings.Repeat("  File \"library.py\", line 1\n", n) + "  File \"app.py\", line 7"
	}
	for name, failure := range map[string]*traceback.Failure{
		"whole": {Message: message, Traceback: frames(100)},
		"cut":   {Message: message, Traceback: frames(1000)},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithMaxAttempts(2))
				p.pullFor(7, 1, func(*queue.Delivery[string]) error { return queue.Retry(failure, time.Minute) })
				id := p.enqueue("fails", queue.KeepResult(time.Hour))
				stored := traceback.Cut(failure.Error(), traceback.FailureBytesMax)
				require.Equal(t, name == "whole", stored == failure.Error())

				r.Elapse(30 * time.Second)
				require.Equal(t, stored, p.get(id).LastError)
				require.Equal(t, message, p.get(id).History[0].Error)
				require.Equal(t, message, p.stats().Failures.Error)

				r.Elapse(time.Minute)
				require.Equal(t, queue.Dead, p.get(id).State)
				require.Equal(t, stored, p.get(id).LastError)
				result, err := p.Wait(t.Context(), id)
				require.ErrorIs(t, err, queue.ErrDead)
				require.Equal(t, stored, result.Error)
				require.Contains(t, r.logged(), message)
				require.NotContains(t, r.logged(), "library.py")
			})
		})
	}
}
