package recipes

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/child"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/push"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const queueWorkLong = `Run a command for each job of a queue. The command gets the job on its standard input, and finds its id, which
attempt it is, its group and its tenant in LATCHKEY_JOB_ID, LATCHKEY_JOB_ATTEMPT, LATCHKEY_JOB_GROUP and
LATCHKEY_JOB_TENANT.

` + workerLong + `

Without --attempts, a job in a group is retried until it succeeds, and the group's later jobs wait. After a minute the
worker reports the group as blocked; "queue bury" makes the job a dead letter. Other jobs get 20 attempts.

The command is stopped if the job is cancelled, is buried or times out, or the worker's lease is about to expire because
no member can be reached.

` + stoppingLong + `

Each failed attempt gets a line on standard error, and the job keeps the end of the command's standard error. If the
command cannot be started at all, no job fails: the worker exits with 127 (not found) or 126 (not executable).

` + pushLong

// workFlags are the flags of work.
type workFlags struct {
	workerFlags
	deadAge                  time.Duration
	max, prefetch, deadCount int
	rate                     float64
	kubernetes               bool
}

func newQueueWorkCommand(a *app) *cobra.Command {
	var flags workFlags
	c := &cobra.Command{
		Use:   "work QUEUE [flags] (--url URL | -- COMMAND [ARGS])",
		Short: "run a command or call a URL for each job",
		Long:  queueWorkLong,
		Example: `  latchkey queue work mail -- ./send.sh
  latchkey queue work thumbnails --concurrency=8 --attempts=3 -- convert - -resize 200 png:-
  latchkey queue work mail --url=http://127.0.0.1:8080/jobs
  latchkey queue work mail --max=1 -- cat                 # one job, and end`,
		Args: workerArgs(1, "a queue"),
		RunE: func(c *cobra.Command, args []string) error {
			r := recipe{noun: "job", errTimeout: queue.ErrTimeout, snooze: queue.Snooze, discard: queue.Discard, errCanceled: queue.ErrCancelled}
			return a.work(c.Context(), r, flags.workerFlags, args[1:], func(ctx context.Context, w *worker) error {
				return a.workOnQueue(ctx, w, args[0], flags)
			})
		},
	}
	f := c.Flags()
	f.StringVar(&flags.url, "url", "", urlUsage)
	f.IntVar(&flags.concurrency, "concurrency", 1, "how many commands or requests run at once")
	f.IntVar(&flags.attempts, "attempts", 0, "how often a job may fail, unless it has its own limit (no limit in a group, otherwise 20)")
	f.IntVar(&flags.max, "max", 0, "exit after this many jobs; 0 for no limit")
	f.IntVar(&flags.prefetch, "prefetch", 0, "how many jobs it claims at most, running ones included (adaptive)")
	f.Float64Var(&flags.rate, "rate", 0, "how many jobs this worker starts per second at most (no limit)")
	f.DurationVar(&flags.timeout, "job-timeout", 0, "stop a command or request after this time, and count a failure (no limit)")
	f.DurationVar(&flags.deadAge, "dead-max-age", 0, "delete dead letters older than this (no limit)")
	f.IntVar(&flags.deadCount, "dead-max-count", 0, "delete the oldest dead letters beyond this number (no limit)")
	f.DurationVar(&flags.snooze, "snooze", time.Minute, "how long a job waits after exit code 75")
	cmdutil.TTLVar(f, &flags.ttl, defaultLockTTL, "how long others wait for its jobs after this worker was cut off")
	f.DurationVar(&flags.grace, "grace", child.DefaultGrace, "time between SIGTERM and SIGKILL when a job is lost")
	f.DurationVar(&flags.drain, "drain", defaultDrain, "how long running jobs may continue after a signal, or after --url went down")
	f.BoolVar(&flags.kubernetes, "beside-kubernetes", false, "work even in a cluster that Kubernetes uses")
	return a.AddGlobals(c)
}

func (f workFlags) queueOptions() []queue.Option {
	opts := append(beside(f.kubernetes), queue.WithCodec[[]byte](bytesCodec{}),
		queue.WithDeadMaxAge(f.deadAge), queue.WithDeadMaxCount(f.deadCount))
	if f.attempts != 0 {
		opts = append(opts, queue.WithMaxAttempts(f.attempts))
	}
	return opts
}

func (f workFlags) runOptions() []queue.RunOption {
	// runJobs and closeAfterDrain limit the drain, because the queue's limit would also count from the end of --max.
	opts := []queue.RunOption{queue.WithConcurrency(f.concurrency), queue.WithDrainTimeout(math.MaxInt64)}
	if f.prefetch > 0 {
		opts = append(opts, queue.WithPrefetch(f.prefetch))
	}
	if f.rate > 0 {
		opts = append(opts, queue.WithRate(f.rate, 1))
	}
	return opts
}

// workOnQueue works until ctx ends, or returns errMaxReached.
func (a *app) workOnQueue(ctx context.Context, w *worker, name string, flags workFlags) error {
	_, missing := queue.Open[[]byte](ctx, w.client, name, queue.MustExist())
	if missing != nil && !errors.Is(missing, queue.ErrNoQueue) {
		return missing
	}
	q, err := queue.Open[[]byte](ctx, w.client, name, flags.queueOptions()...)
	if err != nil {
		return withHint(err)
	}
	if missing != nil {
		a.Notef("created queue %q, which did not exist; waiting for jobs", name)
	}
	if w.endpoint != nil && !w.awaitReachable(ctx) {
		return nil
	}
	var attempts sync.RWMutex // each running attempt has a read lock
	working, done := context.WithCancel(context.WithoutCancel(ctx))
	defer done()
	defer context.AfterFunc(ctx, func() { w.closeAfterDrain(working, flags, &attempts) })()
	var started atomic.Int64
	return w.serve(ctx, func(joined membership) error {
		for { // the job that reached --max may not have been sent, or may have been stopped by an outage
			err := w.runJobs(joined, q, flags, &started, &attempts)
			switch {
			case err != nil && !errors.Is(err, context.Canceled):
				return err
			case flags.max > 0 && started.Load() >= int64(flags.max):
				return errMaxReached
			case joined.ctx.Err() != nil:
				return err
			}
		}
	})
}

// closeAfterDrain closes the client one TTL after the drain and the attempts are over, unless ctx ends first. That ends the
// queue's wait for space. It cuts no wait for the cluster short, since the session survives no longer outage.
func (w *worker) closeAfterDrain(ctx context.Context, flags workFlags, attempts *sync.RWMutex) {
	if !backoff.Sleep(ctx, flags.drain) {
		return
	}
	attempts.Lock()
	defer attempts.Unlock()
	if backoff.Sleep(ctx, flags.ttl) {
		_ = w.client.Close() // work closes it too, and reports the error
	}
}

// errMaxReached ends a worker that has started --max jobs, even if it would otherwise join again after a pause.
var errMaxReached = errors.New("--max is reached")

// runJobs works on the queue until the membership ends, or --max jobs have started.
func (w *worker) runJobs(joined membership, q *queue.Queue[[]byte], flags workFlags, started *atomic.Int64, attempts *sync.RWMutex) error {
	claiming, stop := context.WithCancel(joined.ctx)
	defer stop()
	drained, cut := context.WithCancel(context.Background())
	defer cut()
	defer context.AfterFunc(joined.ctx, func() {
		select {
		case <-time.After(flags.drain):
			cut()
		case <-drained.Done():
		}
	})()
	return q.Run(claiming, func(handler context.Context, j *queue.Job[[]byte]) error {
		if n := started.Add(1); flags.max > 0 && n >= int64(flags.max) {
			stop()
			if n > int64(flags.max) {
				started.Add(-1)
				return queue.ErrNotStarted // left for other workers
			}
		}
		attempts.RLock()
		defer attempts.RUnlock()
		ctx, end := context.WithCancelCause(handler)
		defer end(nil)
		defer context.AfterFunc(drained, func() { end(errDrained) })()
		err := w.attempt(ctx, handler, joined, jobTask(q.Name(), j))
		if !countsTowardsMax(joined, err) {
			started.Add(-1)
		}
		if wasNotPassedOn(err) && queue.DirectiveOf(err).Delay <= 0 {
			return fmt.Errorf("%w: %w", queue.ErrNotStarted, err)
		}
		return err
	}, flags.runOptions()...)
}

// countsTowardsMax reports whether an attempt that has ended with err is one of the --max jobs.
func countsTowardsMax(joined membership, err error) bool {
	if errors.Is(err, errDrained) {
		return !errors.Is(context.Cause(joined.ctx), errNoOutput)
	}
	return !wasNotPassedOn(err) && !stoppedByOutage(err)
}

// wasNotPassedOn reports whether an attempt has ended with err before its job reached the command or the URL.
func wasNotPassedOn(err error) bool {
	return errors.Is(err, push.ErrUnreachable) || errors.Is(err, push.ErrNotSent) || errors.Is(err, errNoOutput) || errors.Is(err, errCannotRun)
}

func jobTask(name string, j *queue.Job[[]byte]) task {
	return task{
		Event: push.Event{
			Type: "latchkey.job", Source: "/queues/" + name, ID: string(j.ID), Time: j.Enqueued, Attempt: j.Attempt,
			Key: j.Group, Tenant: j.Tenant, Header: j.Header, Data: j.Value,
		},
		variables: []string{
			"LATCHKEY_JOB_ID=" + string(j.ID), "LATCHKEY_JOB_ATTEMPT=" + strconv.Itoa(j.Attempt),
			"LATCHKEY_JOB_GROUP=" + j.Group, "LATCHKEY_JOB_TENANT=" + j.Tenant,
		},
	}
}
