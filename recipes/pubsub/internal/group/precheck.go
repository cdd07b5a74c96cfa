package group

import (
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// errHanging is the result of an attempt for which the handler is not called.
var errHanging = fmt.Errorf("%w: %w, in an earlier attempt", store.ErrTimeout, attempt.ErrAbandoned)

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
