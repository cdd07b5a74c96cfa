package group

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// retryQueues is where messages wait for their next attempt. The dispatcher implements it.
type retryQueues interface {
	// freeSlot lets other messages use the message's slot.
	freeSlot(*delivery)
	// sleep frees the message's slot and waits. It returns false if the consumer stops.
	sleep(*delivery, time.Duration) bool
	// requeue puts the unhandled messages of a batch at the front of their queue.
	requeue([]*delivery)
	// resize sets the size of the next batch.
	resize(size int)
	// grow doubles the size of the next batch.
	grow()
}

// retrier makes the attempts of a message, and acts on each result: the message is handled, is tried again after a
// pause, or is buried, which makes it a dead letter. A retrier is immutable, and runs on the goroutine that serves the
// message.
type retrier struct {
	policy   attempt.Policy
	crashes  redelivery.CrashPolicy
	life     *lifetime
	tracker  *tracker
	queues   retryQueues
	reporter *reporter
	letters  *letterWriter
	health   *health
	peers    func() redelivery.Peers

	// precheck is [precheck.await]. It waits until earlier crashes, timeouts and hangs allow a call of the message. It
	// returns ErrLeft if the consumer stops. Any other error fails the attempt without a call.
	precheck func(*delivery) error
	// dropIfTrimmed is [loader.dropIfTrimmed]. It marks a message as handled if the retention has deleted it.
	dropIfTrimmed func(context.Context, *delivery)
	// callHandler is [marker.callAsPlanned]. It calls the handler once, and returns its result. The Call is never nil.
	callHandler func([]*delivery) (*Call, error)
	// skipHandler is [invoker.skipHandler]. It returns the Call with which to report an attempt that fails without the handler.
	skipHandler func(*delivery) *Call
}

// handle handles the next message or batch of a queue. It returns false if the queue must not continue.
func (r *retrier) handle(ds []*delivery) bool {
	if len(ds) == 1 {
		return r.handleOne(ds[0])
	}
	return r.handleBatch(ds)
}

// handleBatch makes one call for several messages, and returns those that it leaves unhandled to the queue. That counts
// no attempt, since it is not known which message is at fault. It returns false if the consumer stops.
func (r *retrier) handleBatch(ds []*delivery) bool {
	call, err := r.callHandler(ds)
	v := r.judge(ds, call, err)
	r.reporter.end(call, v)
	if v.Kind == attempt.Done {
		return true
	}
	if r.interrupted(err) {
		return false
	}
	if v.Kind != attempt.Snoozed {
		r.reporter.countRepeat(ds[0], v.Err)
		r.queues.resize(len(ds) / 2)
	}
	if errors.Is(err, attempt.ErrAbandoned) { // so that the next owner calls each message alone, and finds the cause
		for _, d := range ds[1:] {
			r.tracker.recordRepeat(d, v.Err)
		}
	}
	r.queues.requeue(ds)
	return r.queues.sleep(ds[0], v.Delay)
}

// handleOne makes attempts until a message is handled or buried. It returns false if the consumer stops before that.
func (r *retrier) handleOne(d *delivery) bool {
	if r.tracker.handled(d) {
		return true
	}
	var letterSize int64 // the space that is reserved for the dead letter
	defer func() { r.letters.release(letterSize) }()
	pause := r.inheritedPause(d)
	for {
		proceed := r.awaitAttempt(d, pause)
		if !proceed || r.tracker.handled(d) {
			break
		}
		call, err := r.attempt(d)
		v := r.judge([]*delivery{d}, call, err)
		hasRoom := true
		if v.Kind == attempt.Dead && !r.interrupted(err) {
			v, letterSize = r.letters.admit(d, v)
			hasRoom = v.Kind == attempt.Dead // without room, admit turns the verdict into a failed attempt
		}
		r.reporter.end(call, v)
		if v.Kind == attempt.Done || r.interrupted(err) {
			break
		}
		r.record(d, v)
		// Without room for the dead letter, a cursor write after each attempt would use more space than the letter.
		// Only the first failure is then stored, because Lag needs it.
		if hasRoom || d.failures == 1 {
			r.tracker.storeSoon()
		}
		if v.Kind == attempt.Dead {
			r.letters.bury(d, v.Err)
			break
		}
		r.queues.freeSlot(d)
		pause = v.Delay
	}
	return r.tracker.handled(d)
}

// interrupted reports whether an attempt that has not succeeded is left to the next owner without being counted.
func (r *retrier) interrupted(err error) bool {
	return r.life.handling.Err() != nil || errors.Is(err, ErrLeft)
}

// inheritedPause returns the rest of a pause that an earlier owner of the partition began. The result is limited, because
// that owner's clock may have been ahead.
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

// awaitAttempt waits for the pause before an attempt, after which the message may be handled. It returns false if the consumer stops.
func (r *retrier) awaitAttempt(d *delivery, pause time.Duration) bool {
	if d.attempted || d.failures > 0 || pause > 0 {
		r.tracker.setFailing(d.queue) // lets the window drop the contents of the messages that wait behind d
	}
	if r.life.stopped() {
		return false
	}
	if pause > 0 && !r.queues.sleep(d, pause) {
		return false
	}
	// Nothing else would end the attempts of a trimmed message, which can be neither reported nor buried.
	if r.maxAttempts(d) == 0 && r.tracker.oldAndFailing(d) {
		r.dropIfTrimmed(r.life.reading, d)
	}
	return true
}

// maxAttempts returns how many failed attempts bury a message, or zero if none do. Unless the program has set a limit, a
// message with a key has none, because the key's later messages would pass it.
func (r *retrier) maxAttempts(d *delivery) int {
	if r.policy.MaxAttempts == 0 && d.key == "" {
		return attempt.DefaultMaxAttempts
	}
	return r.policy.MaxAttempts
}

// attempt calls the handler for one message, unless the message has crashed too often or still hangs.
func (r *retrier) attempt(d *delivery) (*Call, error) {
	err := r.precheck(d)
	switch {
	case errors.Is(err, ErrLeft):
		return &Call{}, err
	case err != nil:
		return r.skipHandler(d), err
	}
	return r.callHandler([]*delivery{d})
}

// judge decides what the result of a call means, and records a success.
func (r *retrier) judge(ds []*delivery, call *Call, err error) attempt.Verdict {
	if r.tracker.handled(ds...) { // by a transaction, whatever the handler has returned
		err = nil
	}
	result := attempt.Result{Err: err, Refused: call.refused(), Starved: call.commitState.starved.Load(), Failures: ds[0].failures}
	past, _ := r.tracker.history(ds[0])
	result.Repeats = past.repeats
	policy := r.policy
	policy.MaxAttempts = r.maxAttempts(ds[0])
	firstTimeout := errors.Is(err, store.ErrTimeout) && !ds[0].timedOut
	if firstTimeout && policy.MaxAttempts > 0 { // the member may be at fault (rule member-extra-attempt)
		policy.MaxAttempts += r.peers().ExtraAttempts() // a sum that overflows is no limit
	}
	v := policy.Judge(result)
	r.health.record(v, ds[0].timeout)
	if v.Kind == attempt.Done {
		r.recordSuccess(ds)
	}
	return v
}

// recordSuccess marks messages as handled. A success also lets batches grow, and gives dead letters a higher limit of space.
func (r *retrier) recordSuccess(ds []*delivery) {
	r.tracker.succeed(ds...)
	r.queues.grow()
	r.letters.noteSuccess(ds[len(ds)-1])
}

// record adds the verdict on an attempt that has not succeeded to the message's history.
func (r *retrier) record(d *delivery, v attempt.Verdict) {
	if v.Kind == attempt.Repeated {
		r.reporter.countRepeat(d, v.Err)
	}
	// A message that is buried for its crashes has had no call, so it counts no failure.
	buriedForFailure := v.Kind == attempt.Dead && !r.crashes.Buries(d.crashes)
	failed := v.Kind == attempt.Failed || buriedForFailure
	r.tracker.recordAttempt(d, v, failed)
}
