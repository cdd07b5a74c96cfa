package worker

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

var reporter = &report.Recipe{Name: hooks.Queue}

// recorderConfig is what a recorder needs.
type recorderConfig struct {
	subject      report.Subject // has the queue's name, its log, and the client with the hooks
	tally        *store.Tally
	process      string // "host:pid"
	drainTimeout time.Duration
}

// recorder makes what happens to a member's jobs visible: in the log, in the client's hooks, which feed metrics and
// traces, and in the tally, which has the stored counters that the console shows. Only countRepeat changes a job.
//
// countExpired and reportExpired are called on the loop. The other methods are safe for concurrent use with different jobs.
type recorder struct {
	conf recorderConfig

	expired     int64  // jobs that were not reported yet
	lastExpired string // the ID of the last such job
}

// beginSpan reports the start of an attempt to the hooks. It returns the job's context, as the hooks have extended it.
func (r *recorder) beginSpan(j *job) (context.Context, report.Span) {
	subject := &r.conf.subject
	if !report.On(subject.Client) {
		return j.ctx, report.Span{}
	}
	message := hooks.Message{ID: j.id(), Header: j.item.Header, Sent: time.UnixMilli(j.item.Enqueued), Attempt: j.attemptNumber()}
	activity := hooks.Activity{Kind: hooks.Process, Name: subject.Name, Messages: []hooks.Message{message}}
	return reporter.Begin(j.ctx, subject.Client, activity)
}

// reportAttempt reports the end of an attempt to the hooks and the log.
func (r *recorder) reportAttempt(j *job, ended endedAttempt, span report.Span) {
	log := r.conf.subject.Log
	outcome := outcomeOf(j, ended)
	record := report.Attempt{Span: span, ID: j.id(), Number: j.attemptNumber(), Outcome: outcome, Err: ended.err}
	returnedByWorker := ended.hasKind(scheduler.Return) && !errors.Is(ended.err, ErrReturned)
	if outcome == hooks.Lost || returnedByWorker {
		record.Interruption = context.Cause(j.ctx)
	}
	if outcome == hooks.Dead {
		log.Warn("job has failed; moving it to the dead letters", "job", j.id(), "failures", j.item.Failures+1, "error", report.Text(ended.err))
	}
	report.Jobs.Ended(log, record)
}

// countAttempt counts a success or a failure in the tally. Other outcomes, such as a Snooze, are not counted.
func (r *recorder) countAttempt(j *job, ended endedAttempt) (failed bool) {
	endedAt := ended.attempt.began.Add(ended.took)
	if ended.err == nil {
		r.conf.tally.Succeed(endedAt, time.UnixMilli(j.item.Enqueued))
		return false
	}
	outcome := outcomeOf(j, ended)
	if outcome != hooks.Retry && outcome != hooks.Dead {
		return false
	}
	r.conf.tally.Fail(endedAt, j.id(), ended.end.Error)
	return true
}

// historyEntry describes a failed attempt for the job's stored history.
func (r *recorder) historyEntry(ended endedAttempt) schema.Attempt {
	return schema.Attempt{
		Started: ended.attempt.began.UnixMilli(),
		Took:    ended.took.Milliseconds(),
		Worker:  r.conf.process,
		Error:   ended.end.Error,
	}
}

// outcomeOf classifies an attempt for the hooks.
func outcomeOf(j *job, ended endedAttempt) hooks.Outcome {
	cause := context.Cause(j.ctx)
	switch {
	case ended.endedByTx() && ended.err == nil:
		return hooks.OK
	case ended.endedByTx(), errors.Is(cause, ErrCancelled):
		return hooks.Canceled

	// In Client.Close the cause also matches ErrClaimLost, but the member still stores the job's end.
	case errors.Is(cause, client.ErrClosed) && ended.hasKind(scheduler.Done):
		return hooks.OK
	case errors.Is(cause, client.ErrClosed):
		return hooks.Returned

	case errors.Is(cause, ErrClaimLost), attempt.IsLost(ended.err, ErrClaimLost):
		return hooks.Lost
	case ended.hasKind(scheduler.Done):
		return hooks.OK
	case ended.hasKind(scheduler.Dead):
		return hooks.Dead
	case ended.hasKind(scheduler.Retry) && !ended.end.NoFailure:
		return hooks.Retry
	default: // no failure is counted, as after Snooze or the drain timeout
		return hooks.Returned
	}
}

// countRepeat adds a repeat to the job's count, and reports it. A repeat is a call or commit that is made again without
// using up one of the job's attempts, for example after a conflict.
func (r *recorder) countRepeat(j *job, cause error) {
	j.item.Repeats++
	repeats := attempt.Repeats{Consumer: r.conf.subject}
	repeats.Report(j.id(), j.item.Repeats, cause)
	r.conf.tally.Fail(time.Now(), j.id(), cause.Error())
}

// countMoved counts jobs whose keys are deleted without a success, as for a retry.
func (r *recorder) countMoved(jobs int) {
	r.conf.tally.Move(jobs)
}

// reportEarlierCrashes warns at the start of a job whose earlier worker has died. That worker could not log anything.
func (r *recorder) reportEarlierCrashes(j *job) {
	if j.item.Crashes > 0 {
		r.conf.subject.Log.Warn("starting a job whose worker has died; it may have run before", "job", j.id(), "crashes", j.item.Crashes)
	}
}

// reportCrashLimit reports a job that becomes a dead letter because too many of its workers have died.
func (r *recorder) reportCrashLimit(j *job, err error) {
	r.conf.subject.Log.Error("job exceeded the crash limit; moving it to the dead letters", "job", j.id(), "crashes", j.item.Crashes)
	_, span := r.beginSpan(j)
	span.EndAs(hooks.Dead, err)
	r.conf.tally.Fail(time.Now(), j.id(), err.Error())
}

// countExpired counts a job that was deleted because it did not start within its TTL.
func (r *recorder) countExpired(j *job) {
	r.expired++
	r.lastExpired = j.id()
}

// reportExpired makes one report for all jobs that countExpired has counted since the last report.
func (r *recorder) reportExpired() {
	if r.expired == 0 {
		return
	}
	subject := &r.conf.subject
	drop := hooks.Drop{Recipe: hooks.Queue, Name: subject.Name, Reason: hooks.Expired, Count: r.expired}
	report.Drop(subject.Client.Hooks(), subject.Log, drop, "deleted jobs that did not start within their TTL", "last", r.lastExpired)
	r.expired = 0
}

// reportDrainTimeout logs how many jobs a stop interrupts. Those jobs count no failure, so nothing else would show a job
// that never finishes because it takes longer than the time between two deploys.
func (r *recorder) reportDrainTimeout(jobs int) {
	if jobs > 0 && r.conf.drainTimeout > 0 {
		r.conf.subject.Log.Warn("drain timeout has passed; interrupted jobs run again", "jobs", jobs, "timeout", r.conf.drainTimeout)
	}
}

// reportWaitForSpace reports that a full store or prefix has refused a write, so many times in a row.
func (r *recorder) reportWaitForSpace(refusals int, err error) {
	var details []any
	if refusals > 1 {
		details = []any{"attempt", refusals}
	}
	message := "store is full; the worker waits for space"
	if full, ok := errors.AsType[*client.QuotaError](err); ok {
		message = "prefix is full; the worker waits for space"
		details = append(details, "prefix", full.Prefix, "used", full.Used, "limit", full.Limit)
	}
	r.conf.subject.Blocked(message, err, details...)
}
