package sim

import (
	"errors"
	"iter"
	"time"
)

// switchDelay is the mean time from waking a goroutine until it runs.
const switchDelay = 20 * time.Microsecond

// errRunEnded is the panic that unwinds the coroutines which are still suspended at the end of a run.
var errRunEnded = errors.New("sim: the run has ended")

// coroutine stands for a goroutine of a member that blocks: a call begins at one event and returns at a later one.
// Only one event or coroutine runs at any time. The coroutines of a process that has ended are never resumed.
type coroutine struct {
	s     *sim
	next  func() (struct{}, bool)
	yield func(struct{}) bool
}

func (s *sim) newCoroutine(body func()) *coroutine {
	c := &coroutine{s: s}
	var stop func()
	c.next, stop = iter.Pull(func(yield func(struct{}) bool) {
		defer func() {
			if p := recover(); p != nil && !s.closed {
				panic(violationOf(p)) // with this stack, not that of resume
			}
		}()
		c.yield = yield
		body()
	})
	s.coroutines = append(s.coroutines, stop)
	return c
}

// resume runs the coroutine until it suspends itself or ends. Only an event calls it.
func (c *coroutine) resume() {
	c.s.running = c
	c.next()
	c.s.running = nil
}

// spawn is the go statement of the member's process.
func (n *member) spawn(body func()) {
	n.s.afterOn(n, 0, func() { n.s.newCoroutine(body).resume() })
}

// suspend blocks the running coroutine. arrange sees to it that a later event calls resume.
func (n *member) suspend(arrange func(resume func())) {
	c := n.s.running
	if c == nil {
		n.s.violate("liveness", "member %d blocks in a step", n.id)
	}
	arrange(c.resume)
	if !c.yield(struct{}{}) {
		panic(errRunEnded)
	}
}

// sleep blocks the running coroutine for d.
func (n *member) sleep(d time.Duration) {
	n.suspend(func(resume func()) { n.s.afterOn(n, d, resume) })
}

// blockUntil blocks the running coroutine until holds has returned true once.
func (n *member) blockUntil(holds func() bool) {
	if !holds() {
		n.suspend(func(resume func()) { n.when(holds, resume) })
	}
}

// condition is something that a process waits for. Channels and contexts cannot schedule an event, so they are polled.
type condition struct {
	n     *member
	epoch int
	holds func() bool
	then  func()
}

// when runs then in the member's process, shortly after holds has returned true.
func (n *member) when(holds func() bool, then func()) {
	n.s.conditions = append(n.s.conditions, condition{n, n.epoch, holds, then})
}

// pollConditions follows each event.
func (s *sim) pollConditions() {
	open := s.conditions[:0]
	for _, c := range s.conditions {
		switch {
		case c.epoch != c.n.epoch:
		case c.holds():
			s.afterOn(c.n, s.around(switchDelay), c.then)
		default:
			open = append(open, c)
		}
	}
	s.conditions = open
}

// tryReceive receives from a channel if that does not block, and reports whether it has.
func tryReceive(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
