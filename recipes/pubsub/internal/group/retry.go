package group

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// rejoinTimeout is how long a message waits before it is buried for its crashes. Members that have only lost their
// sessions join again in that time.
const rejoinTimeout = 2 * time.Second

// errHanging is the result of an attempt for which the handler is not called.
var errHanging = fmt.Errorf("%w: %w, in an earlier attempt", store.ErrTimeout, attempt.ErrAbandoned)

// handle makes attempts until a message is handled or buried. It returns false if the consumer stops before that.
func (c *consumer) handle(d *delivery) bool {
	if c.handled(d) {
		return true
	}
	for pause := c.inheritedPause(d); c.pause(d, pause) && !c.handled(d); {
		call, err := c.attempt(d)
		v := c.judge([]*delivery{d}, call, err)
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

// attempt calls the handler for one message, unless that has crashed or hung too often.
func (c *consumer) attempt(d *delivery) (*Call, error) {
	m := c.member
	if c.crashes(d) >= m.MaxCrashes && len(d.crashedIn) > 0 && !c.sleep(d, rejoinTimeout) {
		return &Call{}, ErrLeft
	}
	if c.crashes(d) >= m.MaxCrashes {
		return c.refuse(d), attempt.Discard(store.ErrCrashed)
	}
	if !c.awaitSurvival(d) || !c.awaitSuccessor(d) {
		return &Call{}, ErrLeft
	}
	switch err := c.awaitHangs(d); {
	case errors.Is(err, ErrLeft):
		return &Call{}, err
	case err != nil:
		return c.refuse(d), err
	}
	return c.callOrProbe([]*delivery{d})
}

func (c *consumer) callOrProbe(ds []*delivery) (*Call, error) {
	switch {
	case ds[0].survived:
	case c.isLastCall(ds[0]): // it is not in a batch; see needsOwnCall
		return c.lastCall(ds[0])
	case slices.ContainsFunc(ds, func(d *delivery) bool { return d.suspect || d.crashes > 0 }):
		return c.probe(ds, c.enterGate)
	}
	return c.call(ds, nil)
}

// awaitHangs waits until a message's abandoned calls allow another one in this member. It returns errHanging if the
// attempt fails without a call, and ErrLeft if the consumer stops, as it does to pass the message to another member.
func (c *consumer) awaitHangs(d *delivery) error {
	m := c.member
	for began := time.Now(); ; {
		here, elsewhere := c.hanging(d)
		members := min(here, 1) + elsewhere
		switch {
		case here > 0 && m.BatchMax > 0: // the call waits for the loop, and the member is busy meanwhile
			return nil
		case here > 0 && elsewhere == 0 && m.seen.Load().canPass(m.RunID):
			m.load.pass()
		case here < hangsMax && members < hangsMax, m.mayTryAfter(members):
			return nil
		case members < hangMembersMax && m.seen.Load().anyHealthy(m.RunID):
			m.load.pass()
		case d.timeout > 0 && (d.failures > 0 || time.Since(began) >= d.timeout):
			// Calls are also abandoned after a lost session or a drain. The message is at fault only once a timeout has passed.
			return errHanging
		}
		if !c.sleep(d, memberTick) {
			return ErrLeft
		}
	}
}

// mayTryAfter reports whether nothing hangs in this member, and it may call a message that hangs in so many others.
func (m *member) mayTryAfter(members int) bool {
	return members < hangMembersMax && m.pool.Abandoned() == 0
}

// crashes returns a message's crashes, after clearing those whose Runs have joined again.
func (c *consumer) crashes(d *delivery) int {
	if len(d.crashedIn) > 0 {
		dead := slices.DeleteFunc(slices.Clone(d.crashedIn), c.member.seen.Load().alive)
		c.mu.Lock()
		defer c.mu.Unlock()
		d.crashes, d.crashedIn = d.crashes-len(d.crashedIn)+len(dead), dead
	}
	return d.crashes
}

// hanging returns how many calls of a message hang in this member, and in how many other members it hangs.
func (c *consumer) hanging(d *delivery) (here, elsewhere int) {
	m := c.member
	return m.hangs.count(c.id(d)), m.seen.Load().hangingElsewhere(d.offset, m.RunID)
}

func (c *consumer) id(d *delivery) messageID { return messageID{c.member.topic, d.offset} }

// record adds the verdict on an attempt that has not succeeded to the message's history.
func (c *consumer) record(d *delivery, v attempt.Verdict) {
	if v.Kind == attempt.Repeated {
		c.repeat([]*delivery{d}, v.Err)
	}
	failed := v.Kind == attempt.Failed || v.Kind == attempt.Dead && d.crashes < c.member.MaxCrashes
	text := store.ShortError(v.Err)
	c.mu.Lock()
	defer c.mu.Unlock()
	if failed {
		d.failures++
		d.lastError = text
		c.noteTimeout(d, v.Err)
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
