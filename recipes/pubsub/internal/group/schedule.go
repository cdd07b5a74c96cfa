package group

import (
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// compareOffset orders a delivery and an offset, for a binary search.
func compareOffset(d *delivery, o store.Offset) int { return d.offset.Compare(o) }

// schedule makes the next message of an idle queue ready, or deletes the queue if it is empty. The caller holds mu.
func (c *consumer) schedule(q *queue) {
	if len(q.waiting) == 0 {
		delete(c.queues, q.id)
		return
	}
	d := q.waiting[0]
	if q.batched() || c.hangsAnywhere(d) { // a batch must fill first, and a message that hangs may need no free slot
		c.serving.Go(func() { c.serve(q) })
		return
	}
	i, _ := slices.BinarySearchFunc(c.ready, d.offset, compareOffset)
	c.ready = slices.Insert(c.ready, i, d)
	notify(c.startable)
}

// startReady gives each slot that it gets to the ready message with the lowest offset, until the consumer stops. The
// pool serves its waiters in order, so the partitions of a member take turns.
func (c *consumer) startReady() {
	for c.awaitReady() {
		slot := c.member.acquire(c.reading)
		if slot == nil {
			return
		}
		c.mu.Lock()
		d := c.ready[0]
		c.ready = slices.Delete(c.ready, 0, 1)
		c.mu.Unlock()
		d.slot = slot
		c.serving.Go(func() { c.serve(d.queue) })
	}
}

// awaitReady waits until a message is ready and no handover is in progress. It returns false if the consumer stops.
func (c *consumer) awaitReady() bool {
	for c.reading.Err() == nil {
		c.mu.Lock()
		ready := len(c.ready) > 0 && c.resumed == nil
		c.mu.Unlock()
		if ready {
			return true
		}
		select {
		case <-c.startable:
		case <-c.reading.Done():
		}
	}
	return false
}

// ensureSlot gives a message that has no slot the one in which its earlier call hangs, or else waits for a free one. It
// returns false if the consumer stops.
//
// Such messages alternate with the ready ones. If they went by their offsets, a few with short pauses would take all slots.
func (c *consumer) ensureSlot(d *delivery) bool {
	if d.slot == nil {
		d.slot = c.member.hangs.takeSlot(c.id(d))
	}
	if d.slot != nil {
		return true
	}
	select {
	case c.retryTurn <- struct{}{}:
		d.slot = c.member.acquire(c.reading)
		<-c.retryTurn
	case <-c.reading.Done():
	}
	return d.slot != nil
}

// freeSlot gives up a message's slot, if it has one.
func (c *consumer) freeSlot(d *delivery) {
	if d.slot != nil {
		c.member.releaseSlot(c.id(d), d.slot)
		d.slot = nil
	}
}

// sleep makes a message wait without a slot. It returns false if the consumer stops.
func (c *consumer) sleep(d *delivery, pause time.Duration) bool {
	c.freeSlot(d)
	return backoff.Sleep(c.reading, pause)
}
