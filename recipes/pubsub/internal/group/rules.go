package group

import (
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// rules applies package redelivery to the messages of a partition. It is immutable.
//
// Its methods read a message's history without a lock. The caller serves the message's queue, or holds tracker.mu.
// hangsHere and id need neither.
type rules struct {
	topic   *store.Topic
	crashes redelivery.CrashPolicy
	hangs   *hangs
	peers   func() redelivery.Peers
}

// plan returns how to call a message.
func (r *rules) plan(d *delivery) redelivery.Plan {
	return r.crashes.Plan(d.crashes, d.suspicion)
}

// needsOwnCall reports whether a message may fail, crash or hang a batch, or has its own pause.
func (r *rules) needsOwnCall(d *delivery) bool {
	postponed := d.failures > 0 || d.delay > 0
	return postponed || d.foundRepeated || r.plan(d).Alone() || r.hangsHere(d)
}

// hangsHere reports whether a call of a message hangs in this member.
func (r *rules) hangsHere(d *delivery) bool { return r.hangs.has(r.id(d)) }

// describe returns the state of a message.
func (r *rules) describe(d *delivery) redelivery.Message {
	return redelivery.Message{Timeout: d.timeout, Failures: d.failures, Hangs: r.hangsHere(d)}
}

func (r *rules) id(d *delivery) messageID { return messageID{r.topic, d.offset} }
