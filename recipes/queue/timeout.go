package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

// ErrTimeout is the cause of a job's context when its run has taken longer than
// [WithTimeout] or [Timeout] allows.
var ErrTimeout = errors.New("job timed out")

// WithTimeout limits how long a run of a job may take. Then its context ends with
// [ErrTimeout], and the run counts as a failed attempt unless the handler still returns
// nil. A job can have its own, see [Timeout]. Default: no limit.
func WithTimeout(d time.Duration) Option { return func(o *options) { o.timeout = d } }

// Timeout limits how long each run of the job may take, instead of [WithTimeout]. It is
// rounded up to milliseconds.
func Timeout(d time.Duration) EnqueueOption { return func(o *enqueueOptions) { o.timeout = d } }

// hungAfter is how long a handler has to return once its context has ended. Then its job
// is settled without it, and it keeps only its slot.
const hungAfter = time.Second

// Where the goroutine of a run is.
const (
	inWorker int32 = iota
	inHandler
	abandoned // in the handler, whose result is ignored
)

// limit gives the context of a run its timeout, if there is one.
func (r *jobRun) limit() {
	d := cmp.Or(time.Duration(r.item.Timeout)*time.Millisecond, r.worker.q.opts.timeout)
	if d <= 0 {
		return
	}
	ctx, stop := context.WithTimeoutCause(r.ctx, d, fmt.Errorf("%w after %v", ErrTimeout, d))
	cancel := r.cancel
	r.ctx, r.cancel = ctx, func(cause error) {
		cancel(cause)
		stop()
	}
}

// abandonHung settles the jobs whose handlers ignore the end of their contexts.
func (w *worker) abandonHung() {
	now := time.Now()
	for r := range w.active {
		switch {
		case r.ctx.Err() == nil:
		case r.cancelled.IsZero():
			r.cancelled = now
		case now.Sub(r.cancelled) >= hungAfter-tickEvery/2 && r.state.CompareAndSwap(inHandler, abandoned):
			w.hung.Add(1)
			cause := context.Cause(r.ctx)
			w.q.opts.log.Error("handler did not return after its context ended; it still occupies a slot", "queue", w.q.name, "job", r.item.Job, "cause", cause)
			w.task(func() {
				err := fmt.Errorf("%w, and its handler has not returned", cause)
				e := r.judge(err, nil)
				r.finish(err, &e)
			})
		}
	}
}
