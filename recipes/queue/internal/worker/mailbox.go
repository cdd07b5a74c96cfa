package worker

import (
	"slices"

	"github.com/latchkey-go/latchkey/internal/wakeup"
)

// eventsMax limits the events that wait for the loop.
const eventsMax = 256

// mailbox lets other goroutines run functions, called events, on a member's loop. Only the loop uses the scheduler and
// the state of the parts, so those need no locks.
//
// Background tasks use post. The goroutines of jobs use send, call and await, which are served even after the member
// was aborted: the loop's goroutine runs events until the last job has finished.
type mailbox struct {
	events  chan func()
	wake    wakeup.Signal   // makes the loop take a step without an event
	aborted <-chan struct{} // closed when the member is aborted

	waiters []waiter // owned by the loop
}

// waiter is a goroutine in await.
type waiter struct {
	condition func() bool
	met       chan struct{}
}

func newMailbox(wake wakeup.Signal, aborted <-chan struct{}) *mailbox {
	return &mailbox{events: make(chan func(), eventsMax), wake: wake, aborted: aborted}
}

// post queues f for the loop. If the member is aborted, f may never run.
func (m *mailbox) post(f func()) {
	select {
	case m.events <- f:
	case <-m.aborted:
	}
}

// send queues f for the loop, which always runs it.
func (m *mailbox) send(f func()) {
	m.events <- f
}

// call runs f on the loop, and waits until f has returned.
func (m *mailbox) call(f func()) {
	m.await(func() bool {
		f()
		return true
	})
}

// await waits until condition returns true. The loop evaluates the condition before each of its steps. The condition
// must return true once the member is aborted, or else the member would never end.
func (m *mailbox) await(condition func() bool) {
	w := waiter{condition: condition, met: make(chan struct{})}
	m.send(func() { m.waiters = append(m.waiters, w) })
	<-w.met
}

// checkWaiters releases the goroutines in await whose conditions are met. It is called on the loop.
func (m *mailbox) checkWaiters() {
	m.waiters = slices.DeleteFunc(m.waiters, func(w waiter) bool {
		if !w.condition() {
			return false
		}
		close(w.met)
		return true
	})
}

// runNext waits for an event and runs it. It is called on the loop.
func (m *mailbox) runNext() {
	event := <-m.events
	event()
}

// runQueued runs the events that are waiting, at most eventsMax, and returns their number. It is called on the loop.
func (m *mailbox) runQueued() int {
	n := 0
	for n < eventsMax && len(m.events) > 0 {
		m.runNext()
		n++
	}
	return n
}
