package sim

import (
	"cmp"
	"context"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

// readerTask reads the peers' bulk connections.
const readerTask = "reader"

// scheduler is a member's node.Scheduler: steps are events, and timers run on the member's clock.
type scheduler struct{ n *member }

// Now implements node.Scheduler.
func (c scheduler) Now() time.Time { return c.n.local(c.n.s.now - c.n.backdate) }

// NewTask implements node.Scheduler.
func (c scheduler) NewTask(name string, step func()) node.Task { return c.n.newTask(name, step) }

// Wait implements node.Scheduler.
func (c scheduler) Wait(ctx context.Context, ready <-chan struct{}) error {
	received := false
	c.n.blockUntil(func() bool {
		received = tryReceive(ready)
		return received || ctx.Err() != nil
	})
	if received {
		return nil
	}
	return context.Cause(ctx)
}

// WithTimeout implements node.Scheduler.
func (c scheduler) WithTimeout(parent context.Context, d time.Duration, cause error) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	c.n.afterLocal(d, func() { cancel(cmp.Or(cause, context.DeadlineExceeded)) })
	return ctx, func() { cancel(nil) }
}

// Join implements node.Scheduler.
func (c scheduler) Join(parent, other context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	c.n.when(func() bool { return other.Err() != nil || ctx.Err() != nil }, cancel)
	return ctx, cancel
}

// afterLocal runs fn in the member's process when d has passed on the member's clock.
func (n *member) afterLocal(d time.Duration, fn func()) {
	n.s.afterOn(n, time.Duration(float64(max(d, 0))/n.rate)+time.Microsecond, fn)
}

// task is a node.Task. The appender is a coroutine, so that a write can take time.
type task struct {
	n     *member
	name  string
	step  func()
	woken bool // a step is scheduled
	timer int  // counts the timer's settings: only the last one fires

	coroutine *coroutine // nil for a task that never blocks
	due, busy bool       // a step is wanted; one is under way
}

func (n *member) newTask(name string, step func()) *task {
	t := &task{n: n, name: name, step: step}
	switch name {
	case watch.DispatcherTask:
		n.dispatcher = t
	case node.AppenderTask:
		t.coroutine = n.s.newCoroutine(t.runSteps)
		n.appender = t
	}
	return t
}

// Wake implements node.Task. The random delay lets the steps interleave as goroutines could.
func (t *task) Wake() {
	if t.woken {
		return
	}
	t.woken = true
	n, mean := t.n, switchDelay
	switch t.name {
	case node.ApplierTask:
		mean = n.late * 30 * time.Microsecond
	case node.WALReaderTask:
		mean = n.s.Sync
	case watch.DispatcherTask:
		if n.s.faulty {
			mean += n.s.DispatchDelay
		}
	}
	n.s.afterOn(n, min(n.s.around(mean), maxSync), t.run)
}

// WakeAfter implements node.Task.
func (t *task) WakeAfter(d time.Duration) {
	t.timer++
	timer := t.timer
	t.n.afterLocal(t.n.s.Mutant.timer(t, d), func() {
		if timer == t.timer {
			t.n.timersFired++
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
	case t.coroutine == nil:
		t.woken = false
		t.step()
		n.checkConfiguration()
		if t.name == node.ApplierTask && !t.woken {
			n.checkSwept()
		}
	default:
		t.woken = false
		t.due = true
		if !t.busy {
			t.coroutine.resume()
		}
	}
}

// runSteps is the body of a task's coroutine.
func (t *task) runSteps() {
	for {
		t.busy = true
		for t.due {
			t.due = false
			t.step()
		}
		t.busy = false
		t.n.suspend(func(func()) {}) // until the next run
	}
}

// waitForDisk suspends the appender. start arranges for its argument to be called when the I/O is over.
func (n *member) waitForDisk(start func(done func())) {
	if n.s.running != n.appender.coroutine {
		n.s.violate("liveness", "member %d waits for its disk outside of the appender", n.id)
	}
	n.writing.closed = true
	n.suspend(start)
	n.open(&n.writing)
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
