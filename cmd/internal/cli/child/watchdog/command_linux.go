package watchdog

import (
	"os"
	"syscall"
	"time"
)

// pollEvery is how often a command that is ending is checked. No signal reports that a child has called setsid.
const pollEvery = 50 * time.Millisecond

// command is the state of the orders for one command.
type command struct {
	link     *Link
	stops    *ownStops
	tree     *tree
	expiry   <-chan time.Time
	killing  bool
	released bool
	signals  int    // how many orders had a signal
	lastStop Report // the last one that was sent
}

// supervise returns when the command has ended or is released. It reports whether no child is left.
func (c *command) supervise(orders <-chan Order, wake <-chan os.Signal) (idle bool) {
	for {
		var poll <-chan time.Time
		if c.tree.firstEnded || c.killing {
			poll = time.After(pollEvery)
		}
		select {
		case o, open := <-orders:
			if !open {
				orders = nil
				o.Action = Kill
			}
			c.obey(o)
		case <-c.expiry:
			c.killing = true
		case <-c.stops.received:
			c.tree.beginStopOfAll()
		case <-wake:
		case <-poll:
		}
		if c.killing {
			c.tree.kill()
		}
		if !c.reap() {
			return true
		}
		if c.released || c.hasEnded() {
			return false
		}
		c.tree.terminateDue()
	}
}

// hasEnded reports whether only daemons are left, and no signal to every process can have made them orphans.
func (c *command) hasEnded() bool {
	if !c.tree.hasEnded() {
		return false
	}
	if c.stops.take() {
		c.tree.beginStopOfAll()
		return false
	}
	return true
}

func (c *command) obey(o Order) {
	if o.Signal != 0 {
		c.signals++
	}
	switch o.Action {
	case Start: // latchkey sends none before Done
	case Renew:
		c.expiry = o.Deadline.timer()
	case SignalFirst:
		c.tree.signalFirst(o.Signal)
	case SignalGroup:
		c.tree.signalGroup(o.Signal)
	case Stop:
		c.tree.beginStop()
		c.tree.signalGroup(o.Signal)
	case Kill:
		c.killing = true
	case Release:
		c.released = true
	}
}

// reap collects the changes of the children, and reports whether a child is left.
func (c *command) reap() (left bool) {
	changes, left := reapChildren()
	firstKilled := false
	for _, changed := range changes {
		if changed.pid == c.tree.first && !c.tree.firstEnded {
			c.noteFirst(changed.status)
			firstKilled = changed.status.Signaled()
		}
	}
	if !left {
		return false
	}
	c.tree.noteReaped(changes)
	if firstKilled {
		c.tree.beginStop()
	}
	return true
}

// noteFirst reports a change of the first process. It leaves out a repeated suspension, so that reports do not fill the
// socket while latchkey is suspended.
func (c *command) noteFirst(status syscall.WaitStatus) {
	if !status.Stopped() {
		c.tree.firstEnded = true
		c.link.report(Report{Event: Exited, Status: status})
		return
	}
	stop := Report{Event: Stopped, Status: status, Signals: c.signals}
	if stop != c.lastStop && !c.killing {
		c.lastStop = stop
		c.link.report(stop)
	}
}
