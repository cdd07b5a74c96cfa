package group

import (
	"errors"
	"hash/maphash"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

var (
	// ErrLeft is a handler's result that leaves the messages to the next owner, and counts no attempt.
	ErrLeft = errors.New("messages are left to the next owner")

	keySeed = maphash.MakeSeed()
)

// queue is messages that are handled in order, by one goroutine. The consumer's mu protects it.
type queue struct {
	// id is the hash of the messages' key, which may be large. Keys that collide only wait for each other.
	id      uint64
	waiting []*delivery
	failing bool          // the current message has failed
	grown   chan struct{} // with batches; capacity 1: waiting has grown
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
	if !c.window.add(d) {
		return false
	}
	if skip {
		c.doneLocked(d)
		return true
	}
	q := c.queues[id]
	if q == nil {
		q = &queue{id: id}
		if c.member.BatchMax > 0 {
			q.grown = make(chan struct{}, 1)
		}
		c.queues[id] = q
		c.serving.Go(func() { c.serve(q) })
	}
	d.queue, q.waiting = q, append(q.waiting, d)
	notify(q.grown)
	return true
}

// serve handles the messages of a queue until it is empty. If one is left unhandled, the queue stays without a
// goroutine, so that no later message overtakes it.
func (c *consumer) serve(q *queue) {
	for more := true; more; {
		switch ds := c.next(q); len(ds) {
		case 0:
			return
		case 1:
			more = c.handle(ds[0])
		default:
			more = c.handleBatch(q, ds)
		}
	}
}

// next takes the messages of a queue's next call, and waits for a batch to fill. An empty queue is deleted.
func (c *consumer) next(q *queue) []*delivery {
	m := c.member
	var due <-chan time.Time
	for late := m.BatchWait <= 0; ; {
		c.mu.Lock()
		n := min(len(q.waiting), c.batchMax)
		full := n == 0 || n == c.batchMax || q.waiting[0].requeued // which has waited before
		if m.BatchMax > 1 {
			if i := slices.IndexFunc(q.waiting[:n], c.needsOwnCall); i >= 0 {
				n, full = max(i, 1), true
			}
		}
		if full || late {
			ds := q.waiting[:n:n]
			if q.waiting, q.failing = q.waiting[n:], false; n == 0 {
				delete(c.queues, q.id)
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
	here, elsewhere := c.hanging(d)
	return d.suspect && c.member.MaxCrashes == 1 || d.failures+d.crashes+here+elsewhere > 0 || d.delay > 0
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
	}
	return v
}

// handleBatch makes one call for several messages, and returns those that it leaves unhandled to the queue. That counts
// no attempt, since it is not known which message is at fault. It returns false if the consumer stops.
func (c *consumer) handleBatch(q *queue, ds []*delivery) bool {
	call, err := c.callOrProbe(ds)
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
	return backoff.Sleep(c.reading, v.Delay)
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

// succeed is done for messages whose handler has succeeded.
func (c *consumer) succeed(ds ...*delivery) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.succeeded = true
	for _, d := range ds {
		c.doneLocked(d)
	}
}

func (c *consumer) doneLocked(d *delivery) {
	c.window.done(d)
	notify(c.room)
	notify(c.dirty)
}
