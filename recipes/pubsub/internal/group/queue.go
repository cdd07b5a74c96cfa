package group

import (
	"errors"
	"hash/maphash"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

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
	grown   chan struct{} // with batches; capacity 1: waiting has grown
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
			q.grown = make(chan struct{}, 1)
		}
		c.queues[id] = q
	}
	d.queue = q
	q.waiting = append(q.waiting, d)
	notify(q.grown)
	if !scheduled {
		c.schedule(q)
	}
	return true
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

// needsOwnCall reports whether a message may fail, crash or hang a batch, or has its own pause. The caller holds mu.
func (c *consumer) needsOwnCall(d *delivery) bool {
	postponed := d.failures > 0 || d.delay > 0
	return postponed || c.plan(d).Alone() || c.hangsAnywhere(d)
}

// resize sets the size of the next batch. It is halved after a failure or crash, to find the message that has caused
// it, and doubled after a success.
func (c *consumer) resize(size int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.batchMax = max(1, min(size, c.member.BatchMax))
}

// judge decides what the result of a call means, and marks its messages as handled if it has succeeded.
func (c *consumer) judge(ds []*delivery, call *Call, err error) attempt.Verdict {
	if c.handled(ds...) { // by a transaction, whatever the handler has returned
		err = nil
	}
	result := attempt.Result{Err: err, Refused: call.refused(), Starved: call.starved.Load(), Failures: ds[0].failures}
	c.mu.Lock()
	result.Repeats = ds[0].repeats
	size := c.batchMax
	c.mu.Unlock()
	v := c.member.policy.Judge(result)
	if v.Kind == attempt.Done {
		c.succeed(ds...)
		c.resize(2 * size)
		c.noteSuccess(ds[len(ds)-1])
	}
	return v
}

// handleBatch makes one call for several messages, and returns those that it leaves unhandled to the queue. That counts
// no attempt, since it is not known which message is at fault. It returns false if the consumer stops.
func (c *consumer) handleBatch(q *queue, ds []*delivery) bool {
	call, err := c.callAsPlanned(ds)
	v := c.judge(ds, call, err)
	call.report(v)
	if v.Kind == attempt.Done {
		return true
	}
	if c.handling.Err() != nil || errors.Is(err, ErrLeft) {
		return false
	}
	if v.Kind != attempt.Snoozed {
		c.repeat(ds, v.Err)
		c.resize(len(ds) / 2)
	}
	c.requeue(q, ds)
	return c.sleep(ds[0], v.Delay)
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

func (c *consumer) handled(ds ...*delivery) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !slices.ContainsFunc(ds, func(d *delivery) bool { return !d.handled })
}

func (c *consumer) done(ds ...*delivery) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range ds {
		c.doneLocked(d)
	}
}

// succeed is done for messages whose handler has succeeded, unless a commit has stored that.
func (c *consumer) succeed(ds ...*delivery) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range ds {
		if !d.committed {
			c.succeeded = true
			c.doneLocked(d)
		}
	}
}

func (c *consumer) doneLocked(d *delivery) {
	c.window.done(d)
	notify(c.room)
	notify(c.dirty)
}
