package group

import (
	"errors"
	"hash/maphash"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
)

// blockedTick is how often a consumer checks whether its partition is blocked.
const blockedTick = time.Second

var (
	// ErrLeft is a handler's result that leaves the messages to the next owner, and counts no attempt.
	ErrLeft = errors.New("messages are left to the next owner")

	keySeed = maphash.MakeSeed()
)

// queue is messages that are handled in order, one call at a time. The consumer's mu protects it.
type queue struct {
	// id is the hash of the messages' key, which may be large. Keys that collide only wait for each other.
	id      uint64
	waiting []*delivery
	began   time.Time     // when the current message was first taken from waiting, or zero
	failing bool          // the current message has failed or is snoozed
	grown   wakeup.Signal // with batches: waiting has grown
}

func (q *queue) batched() bool { return q.grown != nil }

// awaitDispatch repeats dispatch until the window has room. It returns false if the consumer stops.
func (c *consumer) awaitDispatch(d *delivery, skip bool) bool {
	for !c.dispatch(d, skip) {
		select {
		case <-c.room:
		case <-c.reading.Done():
			return false
		}
	}
	return true
}

// dispatch adds a message to the window, and to its queue unless it is skipped. It returns false if there is no room.
func (c *consumer) dispatch(d *delivery, skip bool) bool {
	var id uint64
	switch m := d.message; {
	case c.member.BatchMax > 0:
	case m.Key == "": // it waits for no other
		id = maphash.Comparable(keySeed, m.Offset)
	default:
		id = maphash.String(keySeed, m.Key)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.window.full = !c.window.add(d)
	if c.window.full {
		return false
	}
	if skip {
		c.doneLocked(d)
		return true
	}
	q, scheduled := c.queues[id]
	if !scheduled {
		q = &queue{id: id}
		if c.member.BatchMax > 0 {
			q.grown = wakeup.New()
		}
		c.queues[id] = q
	}
	d.queue = q
	q.waiting = append(q.waiting, d)
	q.grown.Notify()
	if !scheduled {
		c.schedule(q)
	}
	return true
}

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
	c.startable.Notify()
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

// serve handles the next message or batch of a queue. If the consumer stops before that, the queue stays and is not
// scheduled again, so that no later message overtakes it.
func (c *consumer) serve(q *queue) {
	ds := c.next(q)
	if len(ds) == 0 {
		return
	}
	var more bool
	if len(ds) == 1 {
		more = c.handle(ds[0])
	} else {
		more = c.handleBatch(q, ds)
	}
	// Both in one step, so that the queue's next message is ready when startReady chooses one for the slot.
	c.mu.Lock()
	defer c.mu.Unlock()
	c.freeSlot(ds[0])
	if more {
		c.schedule(q)
	}
}

// next takes the messages of a queue's next call, and waits for a batch to fill. It returns nil if the consumer stops.
func (c *consumer) next(q *queue) []*delivery {
	m := c.member
	var due <-chan time.Time
	for late := m.BatchWait <= 0; ; {
		c.mu.Lock()
		n := min(len(q.waiting), c.batchMax)
		full := n == c.batchMax || q.waiting[0].requeued // which has waited before
		if m.BatchMax > 1 {
			if i := slices.IndexFunc(q.waiting[:n], c.needsOwnCall); i >= 0 {
				n, full = max(i, 1), true
			}
		}
		if full || late {
			ds := q.waiting[:n:n]
			q.waiting = q.waiting[n:]
			if q.began.IsZero() {
				q.began = time.Now()
			}
			c.mu.Unlock()
			return ds
		}
		c.mu.Unlock()
		if due == nil {
			due = time.After(m.BatchWait)
		}
		select {
		case <-q.grown:
		case <-due:
			late = true
		case <-c.reading.Done():
			return nil
		}
	}
}

// resize sets the size of the next batch. It is halved after a failure or crash, to find the message that has caused
// it, and doubled after a success.
func (c *consumer) resize(size int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.batchMax = max(1, min(size, c.member.BatchMax))
}

// requeue puts the unhandled ones of some messages at the front of their queue.
func (c *consumer) requeue(q *queue, ds []*delivery) {
	c.mu.Lock()
	defer c.mu.Unlock()
	left := slices.DeleteFunc(slices.Clone(ds), func(d *delivery) bool { return d.handled })
	for _, d := range left {
		d.requeued = true
	}
	q.waiting = append(left, q.waiting...)
	q.failing = len(left) > 0
	if q.failing && q.began.IsZero() { // a part of the batch was handled
		q.began = time.Now()
	}
}

// admit waits until a call has a slot and no handover is in progress. exit must follow, unless it returns false: the
// consumer has stopped.
func (c *consumer) admit(call *Call) bool {
	d := call.deliveries[0]
	for c.ensureSlot(d) {
		c.member.load.started.Add(1)
		resumed := c.enter(call)
		if resumed == nil {
			return true
		}
		c.freeSlot(d)
		select {
		case <-resumed:
		case <-c.reading.Done():
			return false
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
		c.startable.Notify()
	}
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

// reportBlocked keeps Cursor.Blocked current until the consumer stops (R1).
func (c *consumer) reportBlocked() {
	var report redelivery.Blocked
	for backoff.Sleep(c.reading, blockedTick) {
		blocked := report.Update(time.Now(), c.member.slots(), c.describeWindow())
		c.setBlocked(blocked)
	}
}

// describeWindow returns the state of the window.
func (c *consumer) describeWindow() redelivery.Window {
	c.mu.Lock()
	defer c.mu.Unlock()
	keys := make([]redelivery.Key, len(c.window.deliveries))
	for i, d := range c.window.deliveries {
		keys[i] = redelivery.Key{Began: d.queue.began, Failing: d.queue.failing}
	}
	return redelivery.Window{Full: c.window.full, Ready: len(c.ready) > 0, Unfinished: keys}
}
