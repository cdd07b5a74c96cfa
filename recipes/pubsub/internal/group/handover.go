package group

import (
	"slices"
	"time"
)

// pauseMin is the least time for which a handover keeps a partition's other keys waiting for its running calls.
const pauseMin = 10 * time.Second

// handover is the state of a consumer that is to give up its partition. It starts no calls, and stops when the running
// ones have ended. It never interrupts them: if they take too long, the consumer resumes and tries again later,
// with twice the pause.
type handover struct {
	since   time.Time     // when it began or was given up, or else when it was first wanted
	pause   time.Duration // after which it is given up
	resumed chan struct{} // nil unless a handover is in progress
}

// release begins or continues a handover. It does not begin one beside a call that may last: one that has run for longer
// than calls usually do, or for which that is not known yet. If the release is urgent, the limit is that of the pause.
// If calls overlap so that there always is one, it begins when all those have returned for which it was put off.
func (c *consumer) release(urgent bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reading.Err() != nil {
		return
	}
	h := &c.handover
	if h.since.IsZero() {
		h.since = time.Now()
	}
	slowest := time.Duration(c.member.load.slowest.Load())
	pause := max(pauseMin, stallFactor*slowest, h.pause)
	switch longest := c.longestCall(); {
	case c.owesAttempt(), !c.member.pool.Exhausted() && c.owesRetry():
		c.resumeLocked()
	case len(c.running) == 0:
		c.stopReading()
	case h.resumed != nil:
		h.pause = pause
		if time.Since(h.since) > pause {
			c.member.log.Warn("partition stays with this member until its running handlers have returned", "partition", c.partition, "running_for", longest)
			c.resumeLocked()
			*h = handover{since: time.Now(), pause: 2 * pause}
		}
	case urgent && longest <= pause, slowest > 0 && longest <= max(2*slowest, time.Second), longest < time.Since(h.since):
		*h = handover{since: time.Now(), pause: pause, resumed: make(chan struct{})}
	}
}

// longestCall returns for how long the oldest call has run. The caller holds mu.
func (c *consumer) longestCall() (longest time.Duration) {
	for _, began := range c.running {
		longest = max(longest, time.Since(began))
	}
	return longest
}

// owesAttempt reports whether the partition may have a message that hangs in other members, and that this one can
// still try. A consumer that has just started may not have read it yet. The caller holds mu.
func (c *consumer) owesAttempt() bool {
	m := c.member
	if m.pool.Exhausted() || !m.seen.Load().anyHangingElsewhere(m.RunID) {
		return false
	}
	if m.pool.Abandoned() > 0 && m.seen.Load().anyHealthy(m.RunID) { // which would otherwise never get the partition
		return false
	}
	return time.Since(c.started) < rejoinTimeout || slices.ContainsFunc(c.window.deliveries, func(d *delivery) bool {
		here, elsewhere := c.hanging(d)
		return here == 0 && (elsewhere == 1 || elsewhere > 1 && m.mayTryAfter(elsewhere))
	})
}

// resume ends a handover, if there is one.
func (c *consumer) resume() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.resumeLocked()
}

func (c *consumer) resumeLocked() {
	if c.handover.resumed != nil {
		close(c.handover.resumed)
		notify(c.startable)
	}
	c.handover = handover{}
}

// enter records that a call starts. During a handover it does not, and returns a channel that is closed if that ends.
func (c *consumer) enter(call *Call) (resumed <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.handover.resumed == nil {
		c.running[call] = time.Now()
	}
	return c.handover.resumed
}

// exit records that a call has returned or was abandoned. The last one completes a handover.
func (c *consumer) exit(call *Call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.running, call)
	if c.handover.resumed != nil && len(c.running) == 0 {
		c.stopReading()
	}
}
