package group

import (
	"context"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
)

// successorFor returns the member that should try a message which has timed out in this one, or "". The caller holds mu,
// or handles the message.
func (c *consumer) successorFor(d *delivery) string {
	return c.member.peers().Successor(c.partition, d.offset, d.timeouts)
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

func (c *consumer) setLeaving(d *delivery, leaving bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leaving = slices.DeleteFunc(c.leaving, func(other *delivery) bool { return other == d })
	if leaving {
		c.leaving = append(c.leaving, d)
	}
}

// successor returns the member that a message of the partition waits for, or "".
func (c *consumer) successor() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range c.leaving {
		if id := c.successorFor(d); id != "" {
			return id
		}
	}
	return ""
}

// claimForSuccessor claims the released partition for the member that a message waits for. If that fails, or another
// member is faster, the next owner decides again.
func (c *consumer) claimForSuccessor() {
	m := c.member
	id := c.successor()
	lease, listed := m.seen.Load().leases[id]
	if !listed {
		return
	}
	ctx, cancel := context.WithTimeout(client.WithReserve(m.session.Context()), attempt.Grace)
	defer cancel()
	key := m.keys.Owner(c.partition)
	_, _ = m.topic.Txn().If(client.Missing(key), client.Exists(m.keys.Members+id)).
		Then(client.OpPut(key, []byte(id), client.WithLease(lease))).Commit(ctx)
}
