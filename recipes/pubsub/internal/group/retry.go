package group

import (
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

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
		notify(c.room)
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
	notify(c.dirty)
}

// repeat counts and reports a call or commit that is repeated without counting an attempt. The first of its messages
// has the count.
func (c *consumer) repeat(ds []*delivery, cause error) {
	first, text := ds[0], store.ShortError(cause)
	c.mu.Lock()
	first.repeats++
	first.lastError = text
	repeats := first.repeats
	c.mu.Unlock()
	notify(c.dirty)
	c.member.repeats.Report(first.offset.String(), repeats, cause)
}
