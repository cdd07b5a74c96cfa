package worker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

const (
	// longAttempt is after how long an attempt's start time is stored, and the least time between such writes.
	longAttempt = 5 * time.Second
	// startsMax limits the start times of a member.
	startsMax = 1024
)

// record counts an attempt in the tally, and adds it to the job's history if it has failed. It keeps only what
// the store has room for.
func (j *job) record(began time.Time, took time.Duration, end *scheduler.End, err error) {
	m := j.member
	history := j.item.History
	if err == nil {
		m.conf.Store.Tally.Succeed(began.Add(took), time.UnixMilli(j.item.Enqueued))
	} else if outcome := j.outcome(end, err); outcome == hooks.Retry || outcome == hooks.Dead {
		m.conf.Store.Tally.Fail(began.Add(took), j.item.Job, end.Error)
		history = history.With(schema.Attempt{
			Started: began.UnixMilli(), Took: took.Milliseconds(), Worker: fmt.Sprintf("%s:%d", m.host, os.Getpid()), Error: end.Error,
		})
	}
	if end != nil && (end.Kind == scheduler.Retry || end.Kind == scheduler.Dead) {
		j.fitEnd(end, history)
	}
	if end != nil && end.Unstored || m.memory.lastRoom() != scheduler.RoomForAll {
		m.measureRoom()
	}
}

// repeat counts and reports a call or commit that is repeated without counting an attempt.
func (j *job) repeat(cause error) {
	j.item.Repeats++
	j.member.repeats.Report(j.item.Job, j.item.Repeats, cause)
	j.member.conf.Store.Tally.Fail(time.Now(), j.item.Job, cause.Error())
}

// reportDrainTimeout logs the jobs that a stop interrupts. They count no attempt, so nothing else shows a job that
// takes longer than the time between two deploys. It is called on the loop.
func (m *member) reportDrainTimeout() {
	if m.running > 0 && m.conf.DrainTimeout > 0 && m.life.handlers.Err() == nil {
		m.conf.Store.Log.Warn("drain timeout has passed; interrupted jobs run again", "jobs", m.running, "timeout", m.conf.DrainTimeout)
	}
}

// reportExpired logs and reports the expired jobs that were deleted since its last call.
func (m *member) reportExpired() {
	if m.expired > 0 {
		drop := hooks.Drop{Recipe: hooks.Queue, Name: m.conf.Store.Name, Reason: hooks.Expired, Count: m.expired}
		report.Drop(m.conf.Client.Hooks(), m.conf.Store.Log, drop, "deleted jobs that did not start within their TTL", "last", m.lastExpired)
		m.expired = 0
	}
}

// storeFull reports the nth refusal in a row of a write to a full store.
func (w *Worker) storeFull(n int, err error) {
	var details []any
	if n > 1 {
		details = []any{"attempt", n}
	}
	message := "store is full; the worker waits for space"
	if full, ok := errors.AsType[*client.QuotaError](err); ok {
		message = "prefix is full; the worker waits for space"
		details = append(details, "prefix", full.Prefix, "used", full.Used, "limit", full.Limit)
	}
	w.conf.Store.Subject().Blocked(message, err, details...)
}

var reporter = &report.Recipe{Name: hooks.Queue}

// beginSpan reports an attempt to the client's hooks, and returns the context that they derive.
func (j *job) beginSpan() (context.Context, report.Span) {
	conf, it := &j.member.conf, j.item
	if !report.On(conf.Client) {
		return j.ctx, report.Span{}
	}
	message := hooks.Message{ID: it.Job, Header: it.Header, Sent: time.UnixMilli(it.Enqueued), Attempt: it.Failures + it.Crashes + 1}
	return reporter.Begin(j.ctx, conf.Client, hooks.Activity{Kind: hooks.Process, Name: conf.Store.Name, Messages: []hooks.Message{message}})
}

// report reports the end of an attempt to the hooks and the log.
func (j *job) report(span report.Span, end *scheduler.End, err error) {
	log, it := j.member.conf.Store.Log, j.item
	a := report.Attempt{Span: span, ID: it.Job, Number: it.Failures + it.Crashes + 1, Outcome: j.outcome(end, err), Err: err}
	if a.Outcome == hooks.Lost || end != nil && end.Kind == scheduler.Return && !errors.Is(err, ErrReturned) {
		a.Interruption = context.Cause(j.ctx)
	}
	if a.Outcome == hooks.Dead {
		log.Warn("job has failed; moving it to the dead letters", "job", it.Job, "failures", it.Failures+1, "error", report.Text(err))
	}
	report.Jobs.Ended(log, a)
}

// outcome classifies the end of an attempt for the hooks. end is nil if the attempt's transaction has ended the job.
func (j *job) outcome(end *scheduler.End, err error) hooks.Outcome {
	switch cause := context.Cause(j.ctx); {
	case end == nil && err == nil:
		return hooks.OK
	case end == nil, errors.Is(cause, ErrCancelled):
		return hooks.Canceled
	case errors.Is(cause, client.ErrClosed) && end.Kind == scheduler.Done:
		return hooks.OK
	case errors.Is(cause, client.ErrClosed):
		return hooks.Returned
	case errors.Is(cause, ErrClaimLost), attempt.IsLost(err, ErrClaimLost):
		return hooks.Lost
	case end.Kind == scheduler.Done:
		return hooks.OK
	case end.Kind == scheduler.Dead:
		return hooks.Dead
	case end.Kind == scheduler.Retry && !end.Free:
		return hooks.Retry
	}
	return hooks.Returned
}
