package worker

import (
	"slices"
)

// post runs f on the loop, unless the member ends first. It is for tasks; see invariant 2 for jobs.
func (m *member) post(f func()) {
	select {
	case m.events <- f:
	case <-m.ctx.Done():
	}
}

// call runs f on the loop and waits for it, for the goroutines of jobs.
func (m *member) call(f func()) {
	m.await(func() bool {
		f()
		return true
	})
}

// await calls done on the loop, once in each iteration, and returns when that has returned true. It is for the
// goroutines of jobs, and done must return true once the member has ended.
func (m *member) await(done func() bool) {
	finished := make(chan struct{})
	waiter := func() bool {
		if !done() {
			return false
		}
		close(finished)
		return true
	}
	m.events <- func() { m.waiters = append(m.waiters, waiter) }
	<-finished
}

func (m *member) pollWaiters() {
	m.waiters = slices.DeleteFunc(m.waiters, func(done func() bool) bool { return done() })
}

// runEvents runs the events that are waiting, and returns how many.
func (m *member) runEvents() (n int) {
	for ; n < eventsMax && len(m.events) > 0; n++ {
		(<-m.events)()
	}
	return n
}
