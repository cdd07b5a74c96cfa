package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// conflictsMax is the count of repeats up to which a job keeps its slot after a conflict. Later ones wait in the store.
const conflictsMax = 64

// job is a claimed job from its start until its end is stored. Its goroutine makes the attempts.
type job struct {
	member *member
	claim  scheduler.Job // for the loop
	ctx    context.Context
	cancel context.CancelCauseFunc

	packed      bool
	retryIsFree bool  // see scheduler.Job.RetryIsFree
	retryBytes  int64 // see scheduler.Job.RetryBytes
	workers     int64 // see scheduler.Scheduler.Workers

	// The job's goroutine owns these.
	item     *schema.Item // its Failures, Repeats, LastError and History follow the attempts
	slot     *attempt.Slot
	failures int   // that countFailure could not pass to the scheduler
	txResent bool  // a request of a transaction has had no response
	recorded int64 // its part of member.unwritten; the loop owns it from finish on

	// The loop owns these.
	began    time.Time // of the last attempt
	reported bool      // the store has that time
	admitted bool      // the rates allow another call of the handler
	expired  bool
	last     *Attempt // set when the scheduler has the job's end
}

func (m *member) newJob(claim scheduler.Job) *job {
	j := &job{member: m, claim: claim, item: claim.Item(), packed: claim.Packed()}
	j.retryIsFree = claim.RetryIsFree()
	j.retryBytes = claim.RetryBytes(j.item)
	j.workers = int64(m.scheduler.Workers())
	j.ctx, j.cancel = context.WithCancelCause(m.jobsCtx)
	return j
}

// start runs a job. It is called on the loop.
func (m *member) start(claim scheduler.Job) {
	j := m.newJob(claim)
	if slot := m.hung[j.item.Job]; slot != nil && slot.Hung() && j.canPassOn() {
		j.passOn()
		return
	}
	if j.item.Crashes > 0 { // a worker that dies logs nothing
		m.conf.Store.Log.Warn("starting a job whose worker has died; it may have run before", "job", j.item.Job, "crashes", j.item.Crashes)
	}
	j.slot = m.acquireSlot(j.item.Job)
	m.jobs[claim] = j
	m.running++
	if m.conf.Pull {
		m.wanted.Add(-1)
	}
	go j.run(j.newAttempt(max(j.item.Enqueued, claim.Due())))
}

// canPassOn reports whether another worker should try a job that hangs here, and there is room to store that. It is
// called on the loop.
func (j *job) canPassOn() bool {
	return j.claim.BelongsElsewhere() && (j.retryBytes == 0 || j.member.memory.lastRoom() != scheduler.NoRoom)
}

// passOn leaves a job that hangs in this worker to the others, without an attempt. It is called on the loop.
func (j *job) passOn() {
	defer j.cancel(nil)
	due := time.Now().Add(attempt.RepeatDelay(j.item.Repeats))
	j.repeat(errHangsHere)
	j.claim.Settle(scheduler.End{Kind: scheduler.Retry, At: due.UnixMilli(), Free: true, Hung: true, Repeats: j.item.Repeats})
	j.member.wake.Notify() // the next step writes that, and uses the slot
}

// bury makes a dead letter of a job whose workers have died too often. It is called on the loop.
func (m *member) bury(claim scheduler.Job) {
	j := m.newJob(claim)
	defer j.cancel(nil)
	err := fmt.Errorf("%d workers died while holding the job", j.item.Crashes)
	m.conf.Store.Log.Error("job exceeded the crash limit; moving it to the dead letters", "job", j.item.Job, "crashes", j.item.Crashes)
	_, span := j.beginSpan()
	span.EndAs(hooks.Dead, err)
	m.conf.Store.Tally.Fail(time.Now(), j.item.Job, err.Error())
	m.buried = true
	claim.Settle(scheduler.End{Kind: scheduler.Dead, Free: true, Error: err.Error(), Result: j.encodeResult(nil, err)})
}

// expire deletes a job that did not start within its TTL. It is called on the loop.
func (m *member) expire(claim scheduler.Job) {
	j := m.newJob(claim)
	defer j.cancel(nil)
	j.expired, m.jobs[claim] = true, j
	claim.Settle(scheduler.End{Kind: scheduler.Expired, Result: j.encodeResult(nil, errExpired)})
}

// close forgets a job whose end is stored, or with err one whose claim is lost. It is called on the loop.
func (m *member) close(claim scheduler.Job, err error) {
	j := m.jobs[claim]
	if j == nil {
		return
	}
	delete(m.jobs, claim)
	if err != nil {
		j.cancel(err)
	} else if j.expired {
		m.expired, m.lastExpired = m.expired+1, j.item.Job
	}
	if j.last != nil {
		j.releaseRecords()
		if errors.Is(err, ErrClaimLost) { // while the attempt's end was being written
			err = fmt.Errorf("%w: %w", client.ErrUncertain, err)
		}
		j.last.resolve(err)
	}
}

// newAttempt begins an attempt that has been due since a time, in ms since 1970. It is called on the loop.
func (j *job) newAttempt(due int64) *Attempt {
	m := j.member
	m.attempts++
	a := &Attempt{Item: j.item, Number: m.attempts, worker: m.Worker, packed: j.claim.Packed(), began: time.Now()}
	j.began, j.reported = a.began, false
	if m.conf.Pull {
		a.ended = make(chan struct{})
	}
	a.handler = m.conf.NewHandler(a)
	a.handler.Started(max(0, a.began.Sub(time.UnixMilli(due))))
	return a
}

// beginSpan reports an attempt to the client's hooks, and returns the context that they derive.
func (j *job) beginSpan() (context.Context, report.Span) {
	conf, it := &j.member.conf, j.item
	if !report.On(conf.Client) {
		return j.ctx, report.Span{}
	}
	message := hooks.Message{ID: it.Job, Header: it.Header, Sent: time.UnixMilli(it.Enqueued), Attempt: it.Failures + it.Crashes + 1}
	return reporter.Begin(j.ctx, conf.Client, hooks.Activity{Kind: hooks.Process, Name: conf.Store.Name, Messages: []hooks.Message{message}})
}

// run is the job's goroutine. It makes one attempt, and further ones while a call hangs in its slot.
func (j *job) run(a *Attempt) {
	m, first := j.member, a
	for {
		end, err := j.attempt(a)
		took := time.Since(a.began)
		j.record(a.began, took, end, err)
		if end != nil && !end.Free && errors.Is(err, ErrTimeout) {
			end.TimedOut = max(1, took.Milliseconds())
			j.excuseTimeout(end)
		}
		ended := func() {
			m.scheduler.Observe(float64(took) / float64(time.Millisecond))
			a.handler.Ended(took, err)
			if m.conf.Pull && a == first && !a.Delivered.Load() {
				m.wanted.Add(1)
			}
		}
		if end == nil || end.Kind != scheduler.Retry || !j.slot.Hung() {
			m.events <- func() {
				ended()
				j.finish(a, end, err)
			}
			return
		}
		m.call(func() {
			ended()
			j.countFailure(end)
		})
		if !j.awaitRetry(end) {
			m.events <- func() { j.finish(a, end, err) }
			return
		}
		m.call(func() { a = j.newAttempt(end.At) })
	}
}

// countFailure counts an attempt after which the job may stay in its slot, and makes its end free. It is called on the
// loop, while the job's goroutine waits.
func (j *job) countFailure(end *scheduler.End) {
	j.releaseRecords()
	j.item.LastError = cmp.Or(end.Error, j.item.LastError)
	if end.Free {
		return
	}
	end.Free = true
	j.item.Failures++
	j.failures++
	if !end.Unstored && j.claim.StoreFailures(j.failures, end.Error, j.item.History) {
		j.failures = 0
	}
}

// attempt makes one attempt. It returns the job's end, or nil if the handler's transaction has ended the job.
func (j *job) attempt(a *Attempt) (end *scheduler.End, err error) {
	ctx, span := j.beginSpan()
	result, committed := j.callAndCommit(ctx, a)
	if committed {
		err = result.Refused
	} else {
		verdict := j.judge(result)
		end = new(j.endAfter(a, verdict))
		err = verdict.Err
	}
	if !committed && result.Refused != nil && j.member.conf.Pull {
		j.member.call(func() { a.resolve(j.ackError(err)) }) // the caller of Ack gets the error
	}
	j.report(span, end, err)
	return end, err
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

// callAndCommit calls the handler and commits its transaction, both again after a conflict. If committed is true, the
// job has ended, and the result's Refused is nil or ErrCancelled.
func (j *job) callAndCommit(ctx context.Context, a *Attempt) (r attempt.Result, committed bool) {
	for conflicts := 0; ; conflicts++ {
		r = attempt.Result{Err: j.call(ctx, a)}
		if r.Err == nil && a.resultBytes() > len(j.item.Payload) && j.member.space.HasQuota(ctx, a.resultBytes()) {
			a.Tx() // the result then gets only the handlers' part of the reserve
		}
		switch {
		case r.Err == nil && a.tx != nil:
			committed, r.Refused = j.commit(a)
		case !j.member.conf.Pull && a.metConflict(r.Err):
			r = attempt.Result{Refused: r.Err}
		default:
			return r, false
		}
		if !errors.Is(r.Refused, client.ErrConflict) || j.member.conf.Pull || j.item.Repeats >= conflictsMax {
			return r, committed
		}
		if !retry.Pause(j.ctx, conflicts) || !j.awaitRates(func() bool { return j.ctx.Err() == nil }) {
			return r, false
		}
		j.repeat(r.Refused)
	}
}

// call calls the handler once.
func (j *job) call(ctx context.Context, a *Attempt) error {
	if j.member.conf.Pull && j.slot.Hung() { // so the caller cannot take another delivery
		return fmt.Errorf("%w: %w, in an earlier attempt", ErrTimeout, attempt.ErrAbandoned)
	}
	defer j.member.gate.Enter(ctx)() // a message that may crash the process runs alone
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	a.tx, a.Result = nil, nil
	call := attempt.Call{
		ID: j.item.Job, Timeout: cmp.Or(time.Duration(j.item.Timeout)*time.Millisecond, j.member.conf.Timeout),
		Session: j.member.session,
		Handler: func(ctx context.Context) error {
			a.ctx = ctx
			return a.handler.Handle(ctx)
		},
	}
	if j.member.conf.Pull {
		return j.deliver(ctx, call)
	}
	return j.slot.Call(ctx, call)
}

// awaitRetry waits until the job's next attempt may start in its slot. It returns false if the job is to be retried
// through the store instead: no call hangs any more, another worker should try it, this one is stopping, or the job is gone.
func (j *job) awaitRetry(end *scheduler.End) bool {
	m := j.member
	keep := func() bool { return j.slot.Hung() && !m.stopping && j.ctx.Err() == nil && !j.claim.BelongsElsewhere() }
	backoff := time.Until(time.UnixMilli(end.At))
	due, kept := time.Now().Add(backoff), false
	defer time.AfterFunc(backoff, m.wake.Notify).Stop()
	m.await(func() bool {
		kept = keep()
		return !kept || !m.paused && !time.Now().Before(due)
	})
	if !kept {
		return false
	}
	// On a full store, Cancel deletes a job without notifying its worker.
	res, err := m.read(schema.Txn{Then: []schema.Op{schema.Get(j.item.Key)}})
	return err == nil && res.Results[0].First().Create == j.item.Create && j.awaitRates(keep)
}

// awaitRates waits until the rates allow another call of the handler. It returns false if wanted, which is called on
// the loop, does so first.
func (j *job) awaitRates(wanted func() bool) (admitted bool) {
	requested := false
	j.member.await(func() bool {
		if !wanted() {
			return true
		}
		if !requested {
			requested, j.admitted = true, false
			j.claim.RequestStart()
		}
		admitted = j.admitted
		return admitted
	})
	return admitted
}

// finish frees the slot, and passes the job's end to the scheduler unless it is nil. It is called on the loop, as the
// last event of the job's goroutine.
func (j *job) finish(a *Attempt, end *scheduler.End, err error) {
	m := j.member
	m.running--
	stopTimeout := j.slot.KeepContext()
	a.endContext(func() {
		stopTimeout()
		j.cancel(nil)
	})
	hung := j.slot.Hung()
	m.releaseSlot(j.item.Job, j.slot)
	j.last = a
	if m.jobs[j.claim] != j { // it was closed while it ran
		j.releaseRecords()
	}
	switch {
	case end == nil:
		a.resolve(err)
	case j.claim.Over() || m.ctx.Err() != nil:
		a.resolve(ErrClaimLost)
		m.close(j.claim, ErrClaimLost)
	default:
		end.History = j.item.History
		end.Failures = j.failures
		end.Repeats = j.item.Repeats
		end.Hung = hung && end.Kind == scheduler.Retry
		end.Awaited = m.conf.Pull
		m.buried = m.buried || end.Kind == scheduler.Dead
		if end.Kind == scheduler.Return && j.failures > 0 {
			end.Error = j.item.LastError
		}
		if givenBack := j.claim.Settle(*end); givenBack {
			m.close(j.claim, nil)
		}
	}
}
