package group

import (
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
)

// handOver takes one step towards giving up the partition (P1 to P4).
func (c *consumer) handOver(urgent bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reading.Err() != nil {
		return
	}
	m := c.member
	now := time.Now()
	partition := c.describePartition(now, urgent)
	switch c.handover.Step(now, m.peers(), m.slots(), partition) {
	case redelivery.Continue:
		c.resumeCalls()
	case redelivery.Pause:
		if c.resumed == nil {
			c.resumed = make(chan struct{})
		}
	case redelivery.Postpone:
		m.log.Warn("partition stays with this member until its running handlers have returned",
			"partition", c.partition, "running_for", slices.Max(partition.Running))
		c.resumeCalls()
	case redelivery.Release:
		c.stopReading()
	}
}

// describePartition returns the state of the partition. The caller holds mu.
func (c *consumer) describePartition(now time.Time, urgent bool) redelivery.Partition {
	p := redelivery.Partition{
		OwnedFor:        now.Sub(c.started),
		Adopted:         c.adopted,
		MayHaveTimeouts: c.slot == nil || len(c.window.found.TimedOutIn) > 0,
		Unfinished:      make([]redelivery.Message, len(c.window.deliveries)),
		Urgent:          urgent,
	}
	for i, d := range c.window.deliveries {
		p.Unfinished[i] = c.describe(d)
	}
	for _, began := range c.running {
		p.Running = append(p.Running, now.Sub(began))
	}
	return p
}

// cancelHandover keeps the partition.
func (c *consumer) cancelHandover() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.handover = redelivery.Handover{}
	c.resumeCalls()
}

// resumeCalls ends the partition's pause, if there is one. The caller holds mu.
func (c *consumer) resumeCalls() {
	if c.resumed != nil {
		close(c.resumed)
		c.resumed = nil
		notify(c.startable)
	}
}

// enter records that a call starts. During a pause it does not, and returns a channel that is closed if that ends.
func (c *consumer) enter(call *Call) (resumed <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.resumed == nil {
		c.running[call] = time.Now()
	}
	return c.resumed
}

// exit records that a call has returned or was abandoned. The last one completes a handover.
func (c *consumer) exit(call *Call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.running, call)
	if c.resumed != nil && len(c.running) == 0 {
		c.stopReading()
	}
}
