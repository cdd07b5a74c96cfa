package queue_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/suites/clienttest"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// watcher is a loop over Watch in the background.
type watcher struct {
	stop func()

	mu    sync.Mutex // protects what follows
	steps []string   // each state with its progress, then "end" or "not found"
	last  queue.Info
	err   error
}

// watch returns when the loop has yielded the job.
func (r *rig) watch(q *queue.Queue[string], id queue.ID) *watcher {
	w := new(watcher)
	w.stop = r.background(func(ctx context.Context) error {
		for in, err := range q.Watch(ctx, id) {
			w.note(in, err)
		}
		if w.failure() == nil {
			w.note(queue.Info{State: "end"}, nil)
		}
		return nil
	})
	r.Elapse(time.Millisecond)
	return w
}

func (w *watcher) note(in queue.Info, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	step := strings.TrimSpace(fmt.Sprintf("%s %s", in.State, []byte(in.Progress)))
	switch {
	case errors.Is(err, queue.ErrNotFound):
		step = "not found"
	case err != nil:
		step = "error"
	case in.ID != "":
		w.last = in
	}
	w.steps = append(w.steps, step)
	w.err = err
}

func (w *watcher) seen() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Join(w.steps, ", ")
}

func (w *watcher) job() queue.Info {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.last
}

func (w *watcher) failure() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

// inBothForms runs a test with a job that has a key of its own, and with one whose chunk has another job that never ends.
// work starts a worker that calls h for the job.
func inBothForms(t *testing.T, test func(t *testing.T, p *process, id queue.ID, work func(h queue.Handler[string]))) {
	for _, form := range []string{"single", "packed"} {
		t.Run(form, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(1), every(time.Minute))
				require.NoError(t, p.KeepFinished(t.Context(), time.Hour, 100))
				var id queue.ID
				if form == "packed" {
					id = p.pack("endless", "job")[1]
				} else {
					id = p.enqueue("job")
				}
				test(t, p, id, func(h queue.Handler[string]) {
					p.work(func(ctx context.Context, j *queue.Job[string]) error {
						if j.Value == "endless" {
							return untilStopped(ctx, j)
						}
						return h(ctx, j)
					})
				})
			})
		})
	}
}

func untilStopped(ctx context.Context, _ *queue.Job[string]) error {
	<-ctx.Done()
	return ctx.Err()
}

// Guarantee of recipes/queue: Watched jobs.
func TestWatchShowsTheStartAndEachProgressPromptly(t *testing.T) {
	inBothForms(t, func(t *testing.T, p *process, id queue.ID, work func(queue.Handler[string])) {
		w := p.rig.watch(p.Queue, id)
		p.rig.Elapse(time.Minute)
		steps := make(chan int)
		defer close(steps)
		work(func(_ context.Context, j *queue.Job[string]) error {
			for step := range steps {
				if step == 0 {
					break
				}
				assert.NoError(t, j.SetProgress(step))
			}
			return j.SetResult("ok")
		})
		p.rig.Elapse(500 * time.Millisecond)
		require.Equal(t, "ready, running", w.seen())
		for step := 1; step <= 2; step++ {
			steps <- step
			p.rig.Elapse(1500 * time.Millisecond)
			require.Equal(t, fmt.Sprint(step), string(w.job().Progress))
		}
		steps <- 0
		p.rig.Elapse(500 * time.Millisecond)
		require.Equal(t, "ready, running, running 1, running 2, done, end", w.seen())
		require.JSONEq(t, `"ok"`, string(w.job().Result))
	})
}

func TestWatchFollowsAJobThroughItsAttempts(t *testing.T) {
	inBothForms(t, func(t *testing.T, p *process, id queue.ID, work func(queue.Handler[string])) {
		w := p.rig.watch(p.Queue, id)
		ends := []error{errors.New("no"), queue.Snooze(time.Minute), queue.Discard(errors.New("never"))}
		work(func(context.Context, *queue.Job[string]) error {
			p.rig.Elapse(time.Second)
			return ends[p.rig.add("calls", 1)-1]
		})
		p.rig.Elapse(5 * time.Minute)
		require.Regexp(t, `^ready(, running, delayed(, ready)?){2}, running, dead, end$`, w.seen())
		require.Equal(t, "never", w.job().LastError)
	})
}

// Guarantee of recipes/queue: Watched jobs.
func TestWatchEndsWithWhatHasEndedTheJob(t *testing.T) {
	ends := map[string]struct {
		end  func(context.Context, *process, queue.ID) error
		want string
	}{
		"cancel": {func(ctx context.Context, p *process, id queue.ID) error { return p.Cancel(ctx, id) }, "canceled, end"},
		"bury":   {func(ctx context.Context, p *process, id queue.ID) error { return p.Bury(ctx, id) }, "dead, end"},
		"purge": {func(ctx context.Context, p *process, id queue.ID) error {
			return errorOf(p.Purge(ctx, queue.Filter{State: p.get(id).State}))
		}, "not found"},
		"delete": {func(ctx context.Context, p *process, _ queue.ID) error { return queue.Delete(ctx, p.client, "q") }, "not found"},
	}
	for name, c := range ends {
		for _, state := range []string{"ready", "running"} {
			if name == "delete" && state == "running" { // the worker would fail
				continue
			}
			t.Run(name+" "+state, func(t *testing.T) {
				inBothForms(t, func(t *testing.T, p *process, id queue.ID, work func(queue.Handler[string])) {
					if state == "running" {
						work(untilStopped)
						p.rig.Elapse(time.Second)
					}
					w := p.rig.watch(p.Queue, id)
					require.NoError(t, c.end(t.Context(), p, id))
					p.rig.Elapse(time.Second)
					require.Equal(t, state+", "+c.want, w.seen())
				})
			})
		}
	}
}

func TestWatchOfAJobThatEndsAtOnce(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		forgotten := p.enqueue("x")
		promised := p.enqueue("x", queue.KeepResult(time.Hour))
		expired := p.enqueue("x", queue.KeepResult(time.Hour), queue.TTL(time.Second))
		for _, before := range []string{"ready, (running, )?", ""} { // the second loops begin after the end
			watchers := []*watcher{r.watch(p.Queue, forgotten), r.watch(p.Queue, promised), r.watch(p.Queue, expired)}
			r.Elapse(2 * time.Second)
			p.succeed()
			for i, want := range []string{"not found", "done, end", "expired, end"} {
				require.Regexp(t, "^"+before+want+"$", watchers[i].seen())
			}
		}
		require.Equal(t, "not found", r.watch(p.Queue, "no ID").seen())
	})
}

func TestWatchShowsDueTimesAndAReplacement(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		require.NoError(t, p.KeepFinished(t.Context(), time.Hour, 100))
		id := p.enqueue("old", queue.Unique("k"), queue.Delay(time.Hour))
		w := r.watch(p.Queue, id)
		due := time.Now().Add(time.Minute).Truncate(time.Second)
		require.NoError(t, p.Reschedule(t.Context(), id, due))
		r.Elapse(time.Second)
		require.WithinDuration(t, due, w.job().Due, 0)
		r.Elapse(time.Minute)
		p.enqueue("new", queue.Unique("k"), queue.Replace())
		r.Elapse(time.Second)
		require.Equal(t, "delayed, delayed, ready, replaced, end", w.seen())
	})
}

func TestWatchOfARedrivenJobWaitsForItsNewEnd(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		id := p.enqueue("x", queue.KeepResult(time.Hour))
		p.bury()
		require.Equal(t, "dead, end", r.watch(p.Queue, id).seen())
		require.NoError(t, errorOf(p.Dead().Redrive(t.Context(), id)))
		w := r.watch(p.Queue, id)
		require.Zero(t, w.job().Died)
		require.Zero(t, w.job().Ended)
		p.succeed()
		require.Regexp(t, `^ready, (running, )?done, end$`, w.seen())
	})
}

func TestWatchSeesAnEndThatItWasCutOffFrom(t *testing.T) {
	inBothForms(t, func(t *testing.T, p *process, id queue.ID, work func(queue.Handler[string])) {
		other := p.rig.open()
		w := p.rig.watch(other.Queue, id)
		other.cut(time.Minute)
		work(func(context.Context, *queue.Job[string]) error { return nil })
		p.rig.Elapse(30 * time.Second)
		res, err := p.client.Put(t.Context(), "other", nil)
		require.NoError(t, err)
		require.NoError(t, p.client.Compact(t.Context(), res.Revision))
		p.rig.Elapse(time.Minute)
		require.Equal(t, "ready, done, end", w.seen())
	})
}

func TestWatchEndsWithItsContextItsClientOrARefusal(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		id := p.enqueue("x")
		for _, err := range p.Watch(t.Context(), id) {
			require.NoError(t, err)
			break
		}

		stopped := r.watch(p.Queue, id)
		stopped.stop()
		require.ErrorIs(t, stopped.failure(), context.Canceled)

		denied := r.watch(r.openWith(clienttest.WithoutWatches()), id)
		r.Elapse(time.Second)
		require.ErrorIs(t, denied.failure(), client.ErrPermissionDenied)
		require.NotErrorIs(t, denied.failure(), context.Canceled)

		closed := []*watcher{r.watch(p.Queue, id), r.watch(p.Queue, id)}
		require.NoError(t, p.client.Close())
		r.Elapse(time.Second)
		for _, w := range closed {
			require.Equal(t, "ready, error", w.seen())
			require.ErrorIs(t, w.failure(), client.ErrClosed)
		}
	})
}

func TestWatchGoesOnWhenAnotherLoopStopsOrStalls(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		reporting := p.enqueue("reporting")
		leaving := r.watch(p.Queue, p.enqueue("later", queue.Delay(time.Hour)))
		p.work(func(ctx context.Context, j *queue.Job[string]) error {
			if j.Value == "reporting" {
				r.Elapse(5 * time.Second)
				assert.NoError(t, j.SetProgress(1))
			}
			return untilStopped(ctx, j)
		})
		r.Elapse(time.Second)
		r.background(func(ctx context.Context) error {
			for in, err := range p.Watch(ctx, reporting) {
				if err != nil && ctx.Err() == nil {
					return err
				}
				if in.Progress != nil {
					<-ctx.Done()
				}
			}
			return nil
		})
		r.Elapse(10 * time.Second)
		leaving.stop()

		require.NoError(t, p.Pause(t.Context()))
		r.Elapse(time.Second)
		w := r.watch(p.Queue, p.enqueue("x"))
		require.NoError(t, p.Resume(t.Context()))
		r.Elapse(2 * time.Second)
		require.Equal(t, "ready, running", w.seen())
	})
}

func TestWatchYieldsMemoryThatTheCallerMayChange(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		id := p.enqueue("x", queue.Header("a", "b"))
		p.work(func(ctx context.Context, j *queue.Job[string]) error {
			r.Elapse(3 * time.Second)
			assert.NoError(t, j.SetProgress(1))
			return untilStopped(ctx, j)
		})
		r.Elapse(time.Second)
		for in, err := range p.Watch(t.Context(), id) {
			require.NoError(t, err)
			require.Equal(t, `"x"`, string(in.Payload))
			require.Equal(t, "b", in.Header["a"])
			if in.Progress != nil {
				break
			}
			clear(in.Payload)
			clear(in.Header)
		}
	})
}

func TestTheRequestsOfWaitingWatchersDoNotGrowWithTheirNumber(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		const jobs, seconds = 200, 5
		p := r.open(queue.WithShards(1))
		q, traffic := r.metered()
		var watchers []*watcher
		for range jobs {
			watchers = append(watchers, r.watch(q, p.enqueue("later", queue.Delay(time.Hour))))
		}
		r.Elapse(time.Second)
		traffic.Requests.Store(0)
		r.Elapse(10 * time.Minute)
		require.Zero(t, traffic.Requests.Load(), "in an idle queue")

		p.work(func(context.Context, *queue.Job[string]) error { return nil })
		for range 50 * seconds {
			p.enqueue("now")
			r.Elapse(time.Second / 50)
		}
		require.LessOrEqual(t, traffic.Requests.Load(), int64(4*seconds+1), "in a busy queue")
		require.False(t, slices.ContainsFunc(watchers, func(w *watcher) bool { return w.seen() != "delayed" }))
	})
}
