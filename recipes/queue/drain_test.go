package queue_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func (r *rig) countsCalls(_ context.Context, j *queue.Job[string]) error {
	r.add(j.Value, 1)
	return nil
}

func TestLoopBodyKeepsItsJobDuringTheDrain(t *testing.T) {
	for name, c := range map[string]struct {
		takes         time.Duration
		result        error
		during, after int // calls in another worker
	}{
		"succeeds":       {takes: 5 * time.Second},
		"is interrupted": {takes: 5 * time.Second, result: context.Canceled, after: 1},
		"overruns":       {takes: 25 * time.Second, during: 1, after: 1},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(1), queue.WithMaxAttempts(1))
				p.enqueue("x")
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				for d, err := range p.Jobs(ctx) {
					if err != nil {
						require.ErrorIs(t, err, context.Canceled)
						break
					}
					r.open().work(r.countsCalls)
					cancel()
					r.Elapse(c.takes)
					require.Equal(t, c.during, r.count("x"))
					_ = d.Finish(ctx, c.result) // the count shows its effect
				}
				r.Elapse(2 * time.Second)
				require.Equal(t, c.after, r.count("x"))
			})
		})
	}
}

func TestLoopGivesOtherDeliveriesAGivenDrainTimeoutAndTheStopTime(t *testing.T) {
	for wait, opts := range map[float64][]queue.RunOption{2: nil, 7: {queue.WithDrainTimeout(5 * time.Second)}} {
		withRig(t, func(t *testing.T, r *rig) {
			p := r.open(queue.WithShards(1))
			id := p.enqueue("x")
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			began := time.Now()
			for _, err := range p.Jobs(ctx, opts...) {
				require.ErrorIs(t, err, ctx.Err())
				cancel()
			}
			require.InDelta(t, wait, time.Since(began).Seconds(), 1)
			require.Equal(t, queue.Ready, p.get(id).State)
		})
	}
}

func TestReceiveReportsThatItsContextHasEnded(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		p.enqueue("x")
		_, done, err := p.Receive(t.Context(), 1)
		require.NoError(t, err)
		done()
		require.NotContains(t, r.logged(), "level=WARN")

		ctx, cancel := context.WithCancel(t.Context())
		got, done, err := p.Receive(ctx, 1)
		cancel()
		require.NoError(t, err)
		defer done()
		r.Elapse(time.Second)
		require.Contains(t, r.logged(), "context of Receive ended")
		require.ErrorIs(t, got[0].Ack(t.Context()), queue.ErrClosed)
	})
}

func TestDrainTimeoutIsLogged(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		p.enqueue("x")
		stop := p.work(r.timesOut, queue.WithDrainTimeout(time.Second))
		r.Elapse(time.Second)
		stop()
		require.Contains(t, r.logged(), "drain timeout has passed")
	})
}

func TestReceiveKeepsItsJobsForTheDrainTimeout(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		id := p.enqueue("x")
		ctx, cancel := context.WithCancel(t.Context())
		got, done, err := p.Receive(ctx, 1, queue.WithDrainTimeout(time.Minute))
		cancel()
		require.NoError(t, err)
		defer done()
		r.Elapse(5 * time.Second)
		require.NoError(t, got[0].Finish(t.Context(), queue.Retry(nil, time.Hour)))
		require.Equal(t, 1, p.get(id).Attempts)
	})
}

func TestLoopBodyDecidesAboutItsJobDuringTheDrain(t *testing.T) {
	failure := errors.New("failure")
	for name, c := range map[string]struct {
		result   error
		state    queue.State
		attempts int
	}{
		"Discard":             {queue.Discard(failure), queue.Dead, 1},
		"Snooze":              {queue.Snooze(time.Hour), queue.Delayed, 0},
		"Retry":               {queue.Retry(failure, time.Hour), queue.Delayed, 0},
		"failure":             {failure, queue.Ready, 0},
		"interrupted Discard": {queue.Discard(context.Canceled), queue.Ready, 0},
		"interrupted Retry":   {queue.Retry(context.Canceled, time.Hour), queue.Ready, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(1), queue.WithMaxAttempts(1))
				id := p.enqueue("x")
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				for d, err := range p.Jobs(ctx) {
					require.NoError(t, err)
					cancel()
					_ = d.Finish(ctx, c.result) // with that context it does not wait
					break
				}
				require.Equal(t, c.state, p.get(id).State)
				require.Equal(t, c.attempts, p.get(id).Attempts)
			})
		})
	}
}

// The results race with the end of the worker, so there are many.
func TestReceiveStoresResultsGivenWithItsEndedContext(t *testing.T) {
	const jobs = 50
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		for range jobs {
			p.enqueue("x")
		}
		ctx, cancel := context.WithCancel(t.Context())
		got, done, err := p.Receive(ctx, jobs, queue.WithDrainTimeout(time.Minute))
		cancel()
		require.NoError(t, err)
		require.Len(t, got, jobs)
		r.Elapse(time.Second)
		for _, d := range got {
			_ = d.Finish(ctx, queue.Discard(nil)) // with that context it does not wait
		}
		done()
		for _, d := range got {
			require.Equal(t, queue.Dead, p.get(d.ID).State)
		}
	})
}

// Guarantee of client: Giving up a handle.
func TestDeferredAckDuringAPanicFailsTheAttempt(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		id := p.enqueue("x")
		got, done, err := p.Receive(t.Context(), 1)
		require.NoError(t, err)
		defer done()
		require.Panics(t, func() {
			defer got[0].Ack(t.Context()) //nolint:errcheck // only a direct call is refused
			panic("half done")
		})
		require.Contains(t, p.get(id).LastError, "during a panic")
		require.Equal(t, 1, p.get(id).Attempts)

		got, done, err = p.Receive(t.Context(), 1)
		require.NoError(t, err)
		defer done()
		defer func() {
			require.NotNil(t, recover())
			require.NoError(t, got[0].Ack(t.Context()))
			_, err := p.Get(t.Context(), id)
			require.Error(t, err, "a function that has recovered may complete the job")
			require.Contains(t, r.logged(), "job is acknowledged during a panic")
		}()
		panic("skipped on purpose")
	})
}

func TestSecondAckDuringAPanicIsNotLogged(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		p.enqueue("x")
		got, done, err := p.Receive(t.Context(), 1)
		require.NoError(t, err)
		defer done()
		require.NoError(t, got[0].Ack(t.Context()))

		require.Panics(t, func() {
			defer func() { err = got[0].Ack(t.Context()) }()
			panic("after the job")
		})
		require.ErrorIs(t, err, queue.ErrClosed)
		require.NotContains(t, r.logged(), "during a panic")
	})
}

func TestBreakWaitsForADeliveryThatWasPassedOn(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		p.enqueue("x")
		for d, err := range p.Jobs(t.Context()) {
			require.NoError(t, err)
			context.AfterFunc(d.Context(), func() {
				r.Elapse(time.Second)
				r.add("stopped", 1)
				_ = d.Finish(d.Context(), d.Context().Err()) // the job runs again
			})
			break
		}
		require.Equal(t, 1, r.count("stopped"))
	})
}

func TestCloseWarnsOfAResultThatItCannotStore(t *testing.T) {
	const warning = "may run again"
	for name, outage := range map[string]time.Duration{"connected": 0, "cut off": 2 * time.Second} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(1))
				p.enqueue("x")
				started := make(chan struct{})
				ended := make(chan error)
				go func() {
					ended <- p.Run(t.Context(), func(ctx context.Context, _ *queue.Job[string]) error {
						close(started)
						<-ctx.Done()
						return nil
					})
				}()
				<-started
				if outage > 0 {
					p.cut(outage)
				}
				require.NoError(t, p.client.Close())
				require.ErrorIs(t, <-ended, client.ErrClosed)

				r.open().work(r.countsCalls)
				r.Elapse(time.Minute)
				if outage > 0 {
					require.Equal(t, 1, r.count("x"))
					require.Contains(t, r.logged(), warning)
				} else {
					require.Zero(t, r.count("x"))
					require.NotContains(t, r.logged(), warning)
				}
			})
		})
	}
}

func TestCloseCommitsALingeringJob(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		producer, err := p.Producer(queue.WithLinger(5 * time.Second))
		require.NoError(t, err)
		pending, err := producer.Send(t.Context(), "x")
		require.NoError(t, err)

		require.NoError(t, p.client.Close())
		id, err := pending.Wait(t.Context())
		require.NoError(t, err)
		require.Equal(t, queue.Ready, r.open().get(id).State)
	})
}
