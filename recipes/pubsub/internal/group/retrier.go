package group

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// errHanging is the result of an attempt for which the handler is not called.
var errHanging = fmt.Errorf("%w: %w, in an earlier attempt", store.ErrTimeout, attempt.ErrAbandoned)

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

// awaitCrashes waits until a message's crashes allow a call. If the message has too many crashes, awaitCrashes returns
// an error that makes the message a dead letter (rule crash-limit). It returns ErrLeft if the consumer stops.
func (r *retrier) awaitCrashes(d *delivery) error {
	policy := r.rules.crashes
	r.tracker.clearRejoined(d, r.rules.peers)
	if wait := policy.RejoinWait(d.crashes); wait > 0 {
		if !r.dispatcher.sleep(d, wait) {
			return ErrLeft
		}
		r.tracker.clearRejoined(d, r.rules.peers)
	}
	if policy.Buries(d.crashes) {
		return attempt.Discard(store.ErrCrashed)
	}
	if r.rules.plan(d).Delayed {
		return r.awaitSurvival(d)
	}
	return nil
}

// awaitSurvival delays the last call of a message, in which one more crash would make the message a dead letter. If
// something else kills the process during the delay, that crash does not count against the message
// (rule last-call-delay). awaitSurvival returns ErrLeft if the consumer stops.
func (r *retrier) awaitSurvival(d *delivery) error {
	wait := redelivery.SurvivalTime(r.life.started.Sub(time.UnixMilli(d.published)))
	r.log.Warn("message was running in several crashes; it waits, and then runs while other handlers pause",
		"offset", d.offset, "crashes", d.crashes.Count, "wait", wait.Round(time.Second))
	for time.Since(r.life.started) < wait {
		r.tracker.clearRejoined(d, r.rules.peers)
		if !r.rules.plan(d).Delayed {
			break
		}
		if !r.dispatcher.sleep(d, memberTick) {
			return ErrLeft
		}
	}
	return nil
}

// awaitSuccessor holds back a message that has timed out in this member, while the partition is handed over to a
// successor: a member in which the message has not timed out (rule timeout-successor). It returns ErrLeft if the
// consumer stops, as it does for the handover. It returns nil if there is no successor or the handover takes too long:
// this member then makes the attempt (rule timeout-fallback).
func (r *retrier) awaitSuccessor(d *delivery) error {
	if r.rules.successorFor(d) == "" {
		return nil
	}
	r.dispatcher.setLeaving(d, true)
	deadline := time.Now().Add(redelivery.SuccessorLimit(d.timeout, r.slots.describe().StallTimeout()))
	for r.rules.successorFor(d) != "" && time.Now().Before(deadline) {
		if !r.dispatcher.sleep(d, memberTick) {
			return ErrLeft // the message stays in leaving, for claimForSuccessor
		}
	}
	r.dispatcher.setLeaving(d, false)
	return nil
}

// awaitHangs waits until a message's hanging calls, which were abandoned and have not returned, allow another call in
// this member. It returns errHanging if the attempt fails without a call (rule hang-fail). It returns ErrLeft if the
// consumer stops, as it does to pass the message to another member.
func (r *retrier) awaitHangs(d *delivery) error {
	began := time.Now()
	for r.rules.hangsAnywhere(d) {
		switch redelivery.AfterHangs(r.rules.peers(), r.slots.describe(), r.rules.describe(d), time.Since(began)) {
		case redelivery.Call:
			return nil
		case redelivery.Fail:
			return errHanging
		case redelivery.Pass:
			r.slots.load.pass()
		case redelivery.Wait:
		}
		if !r.dispatcher.sleep(d, memberTick) {
			return ErrLeft
		}
	}
	return nil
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
