package group

import (
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// rules applies package redelivery to the messages of a partition. It is immutable.
//
// Its methods read a message's history without a lock. The caller serves the message's queue, holds tracker.mu, or has
// the message from dispatcher.leaving. hangsAnywhere and id need none of that.
type rules struct {
	topic     *store.Topic
	partition int
	crashes   redelivery.CrashPolicy
	hangs     *hangs
	peers     func() redelivery.Peers
}

// plan returns how to call a message.
func (r *rules) plan(d *delivery) redelivery.Plan {
	return r.crashes.Plan(d.crashes, d.suspicion)
}

// needsOwnCall reports whether a message may fail, crash or hang a batch, or has its own pause.
func (r *rules) needsOwnCall(d *delivery) bool {
	postponed := d.failures > 0 || d.delay > 0
	return postponed || r.plan(d).Alone() || r.hangsAnywhere(d)
}

// successorFor returns the member that should try a message which has timed out in this one, or "".
func (r *rules) successorFor(d *delivery) string {
	return r.peers().Successor(r.partition, d.offset, d.timeouts)
}

// hangsAnywhere reports whether a call of a message hangs in any member.
func (r *rules) hangsAnywhere(d *delivery) bool {
	return r.hangs.count(r.id(d)) > 0 || r.peers().HangingElsewhere(d.offset) > 0
}

// describe returns the state of a message.
func (r *rules) describe(d *delivery) redelivery.Message {
	return redelivery.Message{
		Offset:      d.offset,
		Timeout:     d.timeout,
		Failures:    d.failures,
		Timeouts:    d.timeouts,
		HangingHere: r.hangs.count(r.id(d)),
		Attempted:   d.attempted,
	}
}

func (r *rules) id(d *delivery) messageID { return messageID{r.topic, d.offset} }
