package group

import (
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// errHanging is the result of an attempt for which the handler is not called.
var errHanging = fmt.Errorf("%w: %w, in an earlier attempt", store.ErrTimeout, attempt.ErrAbandoned)

// handleBatch makes one call for several messages, and returns those that it leaves unhandled to the queue. That counts
// no attempt, since it is not known which message is at fault. It returns false if the consumer stops.
func (c *consumer) handleBatch(q *queue, ds []*delivery) bool {
	call, err := c.callAsPlanned(ds)
	v := c.judge(ds, call, err)
	call.report(v)
	if v.Kind == attempt.Done {
		return true
	}
	if c.handling.Err() != nil || errors.Is(err, ErrLeft) {
		return false
	}
	if v.Kind != attempt.Snoozed {
		c.repeat(ds, v.Err)
		c.resize(len(ds) / 2)
	}
	c.requeue(q, ds)
	return c.sleep(ds[0], v.Delay)
}

// handle makes attempts until a message is handled or buried. It returns false if the consumer stops before that.
func (c *consumer) handle(d *delivery) bool {
	if c.handled(d) {
		return true
	}
	var letterSize int64
	defer func() { c.member.unwritten.Add(-letterSize) }()
	for pause := c.inheritedPause(d); c.pause(d, pause) && !c.handled(d); {
		call, err := c.attempt(d)
		v := c.judge([]*delivery{d}, call, err)
		if v.Kind == attempt.Dead && c.handling.Err() == nil && !errors.Is(err, ErrLeft) {
			v, letterSize = c.admitLetter(d, v)
		}
		call.report(v)
		if v.Kind == attempt.Done || c.handling.Err() != nil || errors.Is(err, ErrLeft) {
			break
		}
		c.record(d, v)
		if v.Kind == attempt.Dead {
			c.bury(d, v.Err)
			break
		}
		c.freeSlot(d)
		pause = v.Delay
	}
	return c.handled(d)
}

// inheritedPause returns the rest of an earlier owner's pause. The limits guard against that owner's clock.
func (c *consumer) inheritedPause(d *delivery) time.Duration {
	rest := time.Until(time.UnixMilli(d.retryAt))
	switch {
	case d.delay > 0:
		return min(rest, time.Duration(d.delay)*time.Millisecond)
	case d.failures > 0:
		return min(rest, 2*c.member.policy.Delay(d.failures))
	}
	return 0
}

// pause waits before an attempt. While a message fails, the window may drop the values that wait for it.
func (c *consumer) pause(d *delivery, pause time.Duration) bool {
	if d.attempted || d.failures > 0 || pause > 0 {
		c.mu.Lock()
		d.queue.failing = true
		c.mu.Unlock()
		c.room.Notify()
	}
	return c.reading.Err() == nil && (pause <= 0 || c.sleep(d, pause))
}

// attempt calls the handler for one message, unless that has crashed or hung too often. Package redelivery lists the steps.
func (c *consumer) attempt(d *delivery) (*Call, error) {
	err := c.awaitCrashes(d)
	if err == nil {
		err = c.awaitSuccessor(d)
	}
	if err == nil {
		err = c.awaitHangs(d)
	}
	switch {
	case errors.Is(err, ErrLeft):
		return &Call{}, err
	case err != nil:
		return c.refuse(d), err
	}
	return c.callAsPlanned([]*delivery{d})
}

// awaitCrashes waits until a message's crashes allow a call (C3, C4). It returns an error that buries the message if they
// are too many, and ErrLeft if the consumer stops.
func (c *consumer) awaitCrashes(d *delivery) error {
	policy := c.member.crashPolicy()
	c.clearRejoined(d)
	if wait := policy.RejoinWait(d.crashes); wait > 0 {
		if !c.sleep(d, wait) {
			return ErrLeft
		}
		c.clearRejoined(d)
	}
	if policy.Buries(d.crashes) {
		return attempt.Discard(store.ErrCrashed)
	}
	if c.plan(d).Delayed {
		return c.awaitSurvival(d)
	}
	return nil
}

// awaitSurvival delays a last call. It returns ErrLeft if the consumer stops.
func (c *consumer) awaitSurvival(d *delivery) error {
	wait := redelivery.SurvivalTime(c.started.Sub(time.UnixMilli(d.published)))
	c.member.log.Warn("message was running in several crashes; it waits, and then runs while other handlers pause",
		"offset", d.offset, "crashes", d.crashes.Count, "wait", wait.Round(time.Second))
	for time.Since(c.started) < wait {
		c.clearRejoined(d)
		if !c.plan(d).Delayed {
			break
		}
		if !c.sleep(d, memberTick) {
			return ErrLeft
		}
	}
	return nil
}

// clearRejoined removes a message's crashes whose members have joined again.
func (c *consumer) clearRejoined(d *delivery) {
	if len(d.crashes.Runs) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	d.crashes = d.crashes.WithoutRejoined(c.member.peers())
}

// awaitSuccessor waits while a message is to be tried by another member; this one hands its partition over meanwhile (T2).
// It returns ErrLeft if the consumer stops, and nil if the next attempt is made here (T3).
func (c *consumer) awaitSuccessor(d *delivery) error {
	if c.successorFor(d) == "" {
		return nil
	}
	c.setLeaving(d, true)
	deadline := time.Now().Add(redelivery.SuccessorLimit(d.timeout, c.member.slots().StallTimeout()))
	for c.successorFor(d) != "" && time.Now().Before(deadline) {
		if !c.sleep(d, memberTick) {
			return ErrLeft // the message stays in leaving, for claimForSuccessor
		}
	}
	c.setLeaving(d, false)
	return nil
}

// awaitHangs waits until a message's abandoned calls allow another one in this member (H1 to H7). It returns errHanging if
// the attempt fails without a call, and ErrLeft if the consumer stops, as it does to pass the message to another member.
func (c *consumer) awaitHangs(d *delivery) error {
	m := c.member
	began := time.Now()
	for c.hangsAnywhere(d) {
		switch redelivery.AfterHangs(m.peers(), m.slots(), c.describe(d), time.Since(began)) {
		case redelivery.Call:
			return nil
		case redelivery.Fail:
			return errHanging
		case redelivery.Pass:
			m.load.pass()
		case redelivery.Wait:
		}
		if !c.sleep(d, memberTick) {
			return ErrLeft
		}
	}
	return nil
}

// judge decides what the result of a call means, and marks its messages as handled if it has succeeded.
func (c *consumer) judge(ds []*delivery, call *Call, err error) attempt.Verdict {
	if c.handled(ds...) { // by a transaction, whatever the handler has returned
		err = nil
	}
	result := attempt.Result{Err: err, Refused: call.refused(), Starved: call.starved.Load(), Failures: ds[0].failures}
	c.mu.Lock()
	result.Repeats = ds[0].repeats
	size := c.batchMax
	c.mu.Unlock()
	v := c.member.policy.Judge(result)
	if v.Kind == attempt.Done {
		c.succeed(ds...)
		c.resize(2 * size)
		c.noteSuccess(ds[len(ds)-1])
	}
	return v
}

// record adds the verdict on an attempt that has not succeeded to the message's history.
func (c *consumer) record(d *delivery, v attempt.Verdict) {
	if v.Kind == attempt.Repeated {
		c.repeat([]*delivery{d}, v.Err)
	}
	failed := v.Kind == attempt.Failed || v.Kind == attempt.Dead && !c.member.crashPolicy().Buries(d.crashes)
	text := store.ShortError(v.Err)
	c.mu.Lock()
	defer c.mu.Unlock()
	if failed {
		d.failures++
		d.lastError = text
		d.timeouts = d.timeouts.AfterFailure(c.member.RunID, v.Err)
	}
	d.attempted = true
	d.retryAt = time.Now().Add(v.Delay).UnixMilli()
	d.delay = 0
	if v.Requested {
		d.delay = v.Delay.Milliseconds()
	}
	c.dirty.Notify()
}
