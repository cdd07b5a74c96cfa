package watchdog

import (
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/child/procfs"
)

// Action is what an Order asks for.
type Action int

// The actions.
const (
	Start       Action = iota // start the Program, whose three streams are sent with the order
	Renew                     // move the command's deadline
	SignalFirst               // signal the first process
	SignalGroup               // signal that process's group
	Stop                      // signal that group, and terminate the other groups when it is empty
	Kill                      // kill the whole command
	Release                   // leave the command's remaining processes running
)

// Order is a message to a watchdog.
type Order struct {
	Action   Action
	Program  Program        // for Start
	Deadline Deadline       // for Start and Renew
	Signal   syscall.Signal // for SignalFirst, SignalGroup and Stop

	streams []int // the descriptors that were received with Start
}

// Program says how a command starts.
type Program struct {
	Path       string
	Argv, Env  []string
	Detached   bool // it leads a new session, and not only a new group
	Foreground bool // it gets the terminal, which is its standard input
	Source     procfs.Source
}

// Event is what a Report announces. For each command there is either Failed, or Started, any number of Stopped, Exited
// and Done.
type Event int

// The events.
const (
	Failed  Event = iota // the first process did not start
	Started              // it has started
	Stopped              // a signal has suspended it
	Exited               // it has ended
	Done                 // all processes of the command have ended, or are released
)

// Report is a message from a watchdog.
type Report struct {
	Event  Event
	Errno  syscall.Errno      // for Failed
	PID    int                // for Started
	Status syscall.WaitStatus // for Stopped and Exited
	// Signals, for Stopped, counts the orders so far that had a signal. A later one may have resumed the process.
	Signals int
	// Idle, for Done, says that the watchdog can take another command. Otherwise it exits after its last child.
	Idle bool
}

// Deadline is a time on CLOCK_BOOTTIME, so an order that is read late does not extend it. Zero is never.
type Deadline time.Duration

// DeadlineAt converts t, which is zero for never.
func DeadlineAt(t time.Time) Deadline {
	if t.IsZero() {
		return 0
	}
	return Deadline(bootTime() + time.Until(t))
}

func (d Deadline) hasPassed() bool { return d != 0 && time.Duration(d) <= bootTime() }

// timer returns a channel that is ready at the deadline.
func (d Deadline) timer() <-chan time.Time {
	if d == 0 {
		return nil
	}
	return time.After(time.Duration(d) - bootTime())
}

func bootTime() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &now) // every kernel that Go supports has it
	return time.Duration(now.Nano())
}
