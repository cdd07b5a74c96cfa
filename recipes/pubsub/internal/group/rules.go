package group

import (
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
)

func (r *runner) crashPolicy() redelivery.CrashPolicy {
	return redelivery.CrashPolicy{MaxCrashes: r.MaxCrashes}
}

// plan returns how to call a message. The caller holds mu, or handles the message.
func (c *consumer) plan(d *delivery) redelivery.Plan {
	return c.member.crashPolicy().Plan(d.crashes, d.suspicion)
}

// needsOwnCall reports whether a message may fail, crash or hang a batch, or has its own pause. The caller holds mu.
func (c *consumer) needsOwnCall(d *delivery) bool {
	postponed := d.failures > 0 || d.delay > 0
	return postponed || c.plan(d).Alone() || c.hangsAnywhere(d)
}

// successorFor returns the member that should try a message which has timed out in this one, or "". The caller holds mu,
// or handles the message.
func (c *consumer) successorFor(d *delivery) string {
	return c.member.peers().Successor(c.partition, d.offset, d.timeouts)
}

// hangsAnywhere reports whether a call of a message hangs in any member.
func (c *consumer) hangsAnywhere(d *delivery) bool {
	return c.member.hangs.count(c.id(d)) > 0 || c.member.peers().HangingElsewhere(d.offset) > 0
}

// describe returns the state of a message. The caller holds mu, or handles the message.
func (c *consumer) describe(d *delivery) redelivery.Message {
	return redelivery.Message{
		Offset:      d.offset,
		Timeout:     d.timeout,
		Failures:    d.failures,
		Timeouts:    d.timeouts,
		HangingHere: c.member.hangs.count(c.id(d)),
		Attempted:   d.attempted,
	}
}

func (c *consumer) id(d *delivery) messageID { return messageID{c.member.topic, d.offset} }
