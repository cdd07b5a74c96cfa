package sim

import (
	"iter"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/node"
)

// readerTask reads the peers' bulk connections.
const readerTask = "reader"

// scheduler is a member's node.Scheduler: steps are events, and timers run on the member's clock.
type scheduler struct{ n *member }

// Now implements node.Scheduler.
func (c scheduler) Now() time.Time { return c.n.local(c.n.s.now - c.n.backdate) }

// NewTask implements node.Scheduler.
func (c scheduler) NewTask(name string, step func()) node.Task { return c.n.newTask(name, step) }

// task is a node.Task. The appender is a coroutine, so that the write can begin at one event and return at a
// later one. Only one event or coroutine runs at any time.
type task struct {
	n     *member
	name  string
	step  func()
	woken bool // a step is scheduled
	timer int  // counts the timer's settings: only the last one fires

	next      func() (struct{}, bool) // nil unless it is a coroutine
	yield     func(struct{}) bool
	due, busy bool // a step is wanted; one is under way
}

func (n *member) newTask(name string, step func()) *task {
	t := &task{n: n, name: name, step: step}
	if name == node.AppenderTask {
		var stop func()
		t.next, stop = iter.Pull(t.coroutine)
		n.s.coroutines = append(n.s.coroutines, stop)
	}
	return t
}

// Wake implements node.Task. The random delay lets the steps interleave as goroutines could.
func (t *task) Wake() {
	if t.woken {
		return
	}
	t.woken = true
	n, mean := t.n, 20*time.Microsecond
	switch t.name {
	case node.ApplierTask:
		mean = n.late * 30 * time.Microsecond
	case node.WALReaderTask:
		mean = n.s.Sync
	}
	n.s.afterOn(n, min(n.s.around(mean), maxSync), t.run)
}

// WakeAfter implements node.Task.
func (t *task) WakeAfter(d time.Duration) {
	t.timer++
	timer := t.timer
	t.n.s.afterOn(t.n, time.Duration(float64(max(d, 0))/t.n.rate)+time.Microsecond, func() {
		if timer == t.timer {
			t.run()
		}
	})
}

// Cancel implements node.Task.
func (t *task) Cancel() { t.timer++ }

func (t *task) run() {
	n := t.n
	switch {
	case t.name == node.ApplierTask && n.applyStall.holds(t.run):
	case n.s.Mutant.is(LoopWaitsForDisk) && n.writing.holds(t.run):
	case t.next == nil:
		t.woken = false
		t.step()
		n.checkConfiguration()
	default:
		if t.woken, t.due = false, true; !t.busy {
			t.resume()
		}
	}
}

func (t *task) coroutine(yield func(struct{}) bool) {
	defer func() {
		if p := recover(); p != nil {
			panic(violationOf(p)) // with this stack, not that of resume
		}
	}()
	for t.yield = yield; ; {
		for t.due && !t.n.s.closed {
			t.due, t.busy = false, true
			t.step()
		}
		if t.busy = false; !yield(struct{}{}) {
			return
		}
	}
}

func (t *task) resume() {
	t.n.running = t
	t.next()
	t.n.running = nil
}

// waitForDisk suspends the running coroutine. start arranges for its argument to be called when the I/O is over. The
// coroutine of a process that has ended is resumed only at the end of the run, with errCrash.
func (n *member) waitForDisk(start func(done func())) error {
	t := n.running
	if t == nil {
		n.s.violate("liveness", "member %d waits for its disk outside of the appender", n.id)
	}
	n.writing.closed = true
	start(t.resume)
	if !t.yield(struct{}{}) {
		return errCrash
	}
	n.open(&n.writing)
	return nil
}

// gate holds up events of a process while it is closed.
type gate struct {
	closed  bool
	waiting []func()
}

// holds reports whether the gate is closed; fn then runs when it opens.
func (g *gate) holds(fn func()) bool {
	if g.closed {
		g.waiting = append(g.waiting, fn)
	}
	return g.closed
}

func (n *member) open(g *gate) {
	for _, fn := range g.waiting {
		if n.up {
			n.s.afterOn(n, 0, fn)
		}
	}
	*g = gate{}
}

// slowApplies keeps the applier occupied while the member applies late, so that the loop applies nothing itself.
func (n *member) slowApplies() {
	n.driver.BetweenBatches(func() {
		if n.late > 1 {
			n.slowApplies()
		}
	})
}
