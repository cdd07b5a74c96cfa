package worker

import (
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
)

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
			m.mailbox.events <- func() {
				ended()
				j.finish(a, end, err)
			}
			return
		}
		m.mailbox.call(func() {
			ended()
			j.countFailure(end)
		})
		if !j.awaitRetry(end) {
			m.mailbox.events <- func() { j.finish(a, end, err) }
			return
		}
		m.mailbox.call(func() { a = j.newAttempt(end.At) })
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
		j.member.mailbox.call(func() { a.resolve(j.ackError(err)) }) // the caller of Ack gets the error
	}
	j.report(span, end, err)
	return end, err
}
