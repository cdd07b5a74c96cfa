package group

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// timeoutMembersMax is in how many members a message is tried because of its timeouts. It limits the cursor's size.
const timeoutMembersMax = 8

// runHash is the name of a Run in history.timedOutIn.
func runHash(run string) string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(run))) }

// noteTimeout adds this Run to those in which a message has timed out, if a failed attempt has. An abandoned call
// follows the rules for hangs instead, because it costs a slot. The caller holds mu.
func (c *consumer) noteTimeout(d *delivery, failure error) {
	timedOut := errors.Is(failure, store.ErrTimeout) && !errors.Is(failure, attempt.ErrAbandoned)
	if self := runHash(c.member.RunID); timedOut && !slices.Contains(d.timedOutIn, self) && len(d.timedOutIn) < timeoutMembersMax {
		d.timedOutIn = append(slices.Clip(d.timedOutIn), self)
	}
}

// successorFor returns the member that should try a message which has timed out in this one, or "". The caller holds mu,
// or handles the message.
func (c *consumer) successorFor(d *delivery) string {
	if len(d.timedOutIn) == 0 || len(d.timedOutIn) == timeoutMembersMax || !slices.Contains(d.timedOutIn, runHash(c.member.RunID)) {
		return ""
	}
	s := c.member.seen.Load()
	untried := slices.DeleteFunc(slices.Clone(s.ids), func(id string) bool {
		info := s.Members[id]
		return !info.Adopts || info.Busy || info.Hanging[d.offset] > 0 || slices.Contains(d.timedOutIn, runHash(info.Run))
	})
	if s.hashed || len(untried) == 0 {
		return ""
	}
	return untried[c.partition%len(untried)]
}

// awaitSuccessor waits while a message is to be tried by another member; this one hands its partition over meanwhile. It
// returns false if the consumer stops, and true if the next attempt is made here: there is no such member, or other calls
// have kept the partition for too long.
func (c *consumer) awaitSuccessor(d *delivery) bool {
	if c.successorFor(d) == "" {
		return true
	}
	c.setLeaving(d, true)
	limit := time.Now().Add(stallFactor * max(pauseMin, d.timeout, c.member.stallTimeout()))
	for c.successorFor(d) != "" && time.Now().Before(limit) {
		if !c.sleep(d, memberTick) {
			return false
		}
	}
	c.setLeaving(d, false)
	return true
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

// owesRetry reports whether the partition may have a message that has timed out only in other members, and that this
// consumer has not tried. One that was just given its claim may not have read it yet. The caller holds mu.
func (c *consumer) owesRetry() bool {
	mayHaveTimeouts := c.slot == nil || len(c.window.found.TimedOutIn) > 0
	if c.adopted && mayHaveTimeouts && time.Since(c.started) < rejoinTimeout {
		return true
	}
	return slices.ContainsFunc(c.window.deliveries, func(d *delivery) bool {
		return len(d.timedOutIn) > 0 && !d.attempted && !slices.Contains(d.timedOutIn, runHash(c.member.RunID))
	})
}

// claimForSuccessor claims the released partition for the member that a message waits for. If that fails, or another
// member is faster, the next owner decides again.
func (c *consumer) claimForSuccessor() {
	m, id := c.member, c.successor()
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
