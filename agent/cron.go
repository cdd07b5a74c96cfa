package agent

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// cron fires an entry until its caller goes. The response begins once the entry is stored.
func (a *Agent) cron(r *request) error {
	entry, err := r.cronEntry()
	if err != nil {
		return err
	}
	ctx, cancel := a.untilStopping(r)
	defer cancel(nil)
	stored := make(chan struct{})
	firing := caller.OnWait(ctx, sync.OnceFunc(func() { close(stored) }))
	var reporter sync.WaitGroup
	reporter.Go(func() {
		select {
		case <-stored:
			cancel(r.reportRunning(ctx))
		case <-ctx.Done():
		}
	})
	err = a.withQueue(ctx, r, func(q *queue.Queue[[]byte]) error { return q.Cron(firing, entry) })
	err = resumable(cause(ctx, err))
	cancel(nil)
	reporter.Wait()
	if r.streaming {
		_ = r.stream(jsonLines, encode(newProblem(err))) // a caller that has gone cannot be told
	}
	return err
}

func (r *request) cronEntry() (queue.Cron[[]byte], error) {
	entry := queue.Cron[[]byte]{
		Name: r.query.Get("entry"), Schedule: r.query.Get("schedule"), Job: func(time.Time) []byte { return r.body },
		CatchUp: r.duration("catch-up"), SkipIfUnfinished: r.is("skip-if-unfinished", "true"),
	}
	err := r.require("entry", "schedule")
	if err == nil {
		_, err = parseSchedule(entry.Schedule)
	}
	if err == nil {
		entry.Opts, err = r.jobOptions()
	}
	return entry, err
}

func parseSchedule(spec string) (*queue.Schedule, error) {
	schedule, err := queue.ParseSchedule(spec)
	if err != nil {
		return nil, errInvalid.errorf("%w", err)
	}
	return schedule, nil
}

// reportRunning tells the caller that its entry runs: once on a stream, and otherwise every second. It returns when ctx ends
// or the caller has gone.
func (r *request) reportRunning(ctx context.Context) error {
	if r.call != nil {
		r.call.stream.out.put(notice{N: r.call.n, Event: eventRunning}, nil)
		<-ctx.Done()
		return nil
	}
	for {
		if err := r.writeLine(line{Event: eventRunning}, 0); err != nil {
			return errGone
		}
		if !backoff.Sleep(ctx, lineInterval) {
			return nil
		}
	}
}

// forgetCron needs the queue to exist, so that a mistyped name is an error.
func (a *Agent) forgetCron(r *request) error {
	if err := r.require("entry"); err != nil {
		return err
	}
	err := a.useQueue(r.Context(), queueKey{name: r.name, mustExist: true}, func(q *queue.Queue[[]byte]) error {
		return q.ForgetCron(r.Context(), r.query.Get("entry"))
	})
	if err != nil {
		return err
	}
	return r.write(http.StatusNoContent, "", nil)
}

// tick is the response to next-tick.
type tick struct {
	Time time.Time `json:"time"`
}

func (a *Agent) nextTick(r *request) error {
	schedule, err := parseSchedule(r.name)
	if err != nil {
		return err
	}
	since := time.Now()
	if r.query.Has("since") {
		since, _ = parseTime(r.query.Get("since")) // parse has checked it
	}
	next := schedule.Next(since).UTC()
	if _, err := next.MarshalJSON(); err != nil {
		return errInvalid.errorf("schedule %q has no tick after %s and before the year 10000", r.name, since.Format(time.RFC3339))
	}
	return r.write(http.StatusOK, "application/json", encode(tick{next}))
}
