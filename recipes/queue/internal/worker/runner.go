package worker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
)

func (m *member) newJob(claim scheduler.Job) *job {
	j := &job{member: m, claim: claim, item: claim.Item(), packed: claim.Packed()}
	j.retryIsFree = claim.RetryIsFree()
	j.retryBytes = claim.RetryBytes(j.item)
	j.workers = int64(m.scheduler.Workers())
	j.ctx, j.cancel = context.WithCancelCause(m.life.handlers)
	return j
}

// start runs a job. It is called on the loop.
func (m *member) start(claim scheduler.Job) {
	j := m.newJob(claim)
	if m.slots.hangs(j.item.Job) && j.canPassOn() {
		j.passOn()
		return
	}
	if j.item.Crashes > 0 { // a worker that dies logs nothing
		m.conf.Store.Log.Warn("starting a job whose worker has died; it may have run before", "job", j.item.Job, "crashes", j.item.Crashes)
	}
	j.slot = m.slots.acquire(j.item.Job)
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
	m.slots.release(j.item.Job, j.slot)
	j.last = a
	if m.jobs[j.claim] != j { // it was closed while it ran
		j.releaseRecords()
	}
	switch {
	case end == nil:
		a.resolve(err)
	case j.claim.Over() || m.life.requests.Err() != nil:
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

// loseJobs waits for the goroutines of the jobs when the loop has ended. Nothing is written any more.
func (m *member) loseJobs() {
	if m.running > 0 && m.conf.Lost != nil {
		m.conf.Lost(m.running)
	}
	for m.mailbox.checkWaiters(); m.running > 0; m.mailbox.checkWaiters() {
		(<-m.mailbox.events)()
	}
	why := context.Cause(m.life.requests)
	if !errors.Is(why, ErrClaimLost) {
		why = ErrClaimLost
	}
	for j := range m.jobs {
		m.close(j, why)
	}
}

// cancelJob ends the context of a job that a user has cancelled.
func (m *member) cancelJob(claim scheduler.Job) {
	if j := m.jobs[claim]; j != nil {
		j.cancel(ErrCancelled)
	}
}
