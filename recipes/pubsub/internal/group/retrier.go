package group

import (
	"errors"
	"log/slog"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

// retrier makes the attempts of a message: it waits until the next one is allowed, has the handler called, and acts on
// the result. It is immutable, and runs on the goroutine that serves the message.
type retrier struct {
	policy     attempt.Policy
	log        *slog.Logger
	life       *lifetime
	rules      *rules
	slots      *slotPool
	tracker    *tracker
	dispatcher *dispatcher
	invoker    *invoker
	letters    *letterWriter
}

// handle is the dispatcher's handleFunc.
func (r *retrier) handle(ds []*delivery) bool {
	if len(ds) == 1 {
		return r.handleOne(ds[0])
	}
	return r.handleBatch(ds)
}

// handleBatch makes one call for several messages, and returns those that it leaves unhandled to the queue. That counts
// no attempt, since it is not known which message is at fault. It returns false if the consumer stops.
func (r *retrier) handleBatch(ds []*delivery) bool {
	call, err := r.invoker.callAsPlanned(ds)
	v := r.judge(ds, call, err)
	call.report(v)
	if v.Kind == attempt.Done {
		return true
	}
	if r.interrupted(err) {
		return false
	}
	if v.Kind != attempt.Snoozed {
		r.invoker.repeat(ds, v.Err)
		r.dispatcher.resize(len(ds) / 2)
	}
	r.dispatcher.requeue(ds)
	return r.dispatcher.sleep(ds[0], v.Delay)
}

// handleOne makes attempts until a message is handled or buried. It returns false if the consumer stops before that.
func (r *retrier) handleOne(d *delivery) bool {
	if r.tracker.handled(d) {
		return true
	}
	var letterSize int64
	defer func() { r.letters.release(letterSize) }()
	pause := r.inheritedPause(d)
	for r.pause(d, pause) && !r.tracker.handled(d) {
		call, err := r.attempt(d)
		v := r.judge([]*delivery{d}, call, err)
		unburied := false
		if v.Kind == attempt.Dead && !r.interrupted(err) {
			v, letterSize = r.letters.admit(d, v)
			unburied = v.Kind != attempt.Dead
		}
		call.report(v)
		if v.Kind == attempt.Done || r.interrupted(err) {
			break
		}
		r.record(d, v)
		// A write for each attempt would add more history than the letter needs space. Lag needs the first failure.
		if !unburied || d.failures == 1 {
			r.tracker.storeSoon()
		}
		if v.Kind == attempt.Dead {
			r.letters.bury(d, v.Err)
			break
		}
		r.dispatcher.freeSlot(d)
		pause = v.Delay
	}
	return r.tracker.handled(d)
}

// interrupted reports whether an attempt that has not succeeded is left to the next owner without being counted.
func (r *retrier) interrupted(err error) bool {
	return r.life.handling.Err() != nil || errors.Is(err, ErrLeft)
}

// inheritedPause returns the rest of an earlier owner's pause. The limits guard against that owner's clock.
func (r *retrier) inheritedPause(d *delivery) time.Duration {
	rest := time.Until(time.UnixMilli(d.retryAt))
	switch {
	case d.delay > 0:
		return min(rest, time.Duration(d.delay)*time.Millisecond)
	case d.failures > 0:
		return min(rest, 2*r.policy.Delay(d.failures))
	}
	return 0
}

// pause waits before an attempt. It returns false if the consumer stops.
func (r *retrier) pause(d *delivery, pause time.Duration) bool {
	if d.attempted || d.failures > 0 || pause > 0 {
		r.tracker.setFailing(d.queue)
	}
	if r.life.stopped() {
		return false
	}
	return pause <= 0 || r.dispatcher.sleep(d, pause)
}

// attempt calls the handler for one message, unless that has crashed or hung too often. Package redelivery lists the
// steps.
func (r *retrier) attempt(d *delivery) (*Call, error) {
	err := r.awaitCrashes(d)
	if err == nil {
		err = r.awaitSuccessor(d)
	}
	if err == nil {
		err = r.awaitHangs(d)
	}
	switch {
	case errors.Is(err, ErrLeft):
		return &Call{}, err
	case err != nil:
		return r.invoker.refuse(d), err
	}
	return r.invoker.callAsPlanned([]*delivery{d})
}

// judge decides what the result of a call means, and marks its messages as handled if it has succeeded.
func (r *retrier) judge(ds []*delivery, call *Call, err error) attempt.Verdict {
	if r.tracker.handled(ds...) { // by a transaction, whatever the handler has returned
		err = nil
	}
	result := attempt.Result{Err: err, Refused: call.refused(), Starved: call.starved.Load(), Failures: ds[0].failures}
	past, _ := r.tracker.history(ds[0])
	result.Repeats = past.repeats
	v := r.policy.Judge(result)
	if v.Kind == attempt.Done {
		r.tracker.succeed(ds...)
		r.dispatcher.grow()
		r.letters.noteSuccess(ds[len(ds)-1])
	}
	return v
}

// record adds the verdict on an attempt that has not succeeded to the message's history.
func (r *retrier) record(d *delivery, v attempt.Verdict) {
	if v.Kind == attempt.Repeated {
		r.invoker.repeat([]*delivery{d}, v.Err)
	}
	buriedForFailure := v.Kind == attempt.Dead && !r.rules.crashes.Buries(d.crashes)
	failed := v.Kind == attempt.Failed || buriedForFailure
	r.tracker.recordAttempt(d, v, failed)
}
