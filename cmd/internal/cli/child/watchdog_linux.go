package child

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// watchdogName is the argv[0] that makes this program a watchdog. It leaves out "latchkey", so that a command that
// kills all processes of that name spares it.
const watchdogName = "command-watchdog"

// canBeWatchdog says that this program calls Init, and so does not do something else when started as a watchdog.
var canBeWatchdog bool

// Init must be the first call of a program that runs commands, or they get no watchdog. In a watchdog process it does
// not return.
func Init() {
	canBeWatchdog = true
	if len(os.Args) == 1 && os.Args[0] == watchdogName {
		signal.Ignore(unix.SIGINT, unix.SIGTERM, unix.SIGHUP, unix.SIGQUIT) // a service manager sends them to every process
		serveOrders(os.Stdin)
		os.Exit(0)
	}
}

// order tells the watchdog when to kill a command. It replaces earlier orders for the command.
type order struct {
	Groups commandGroups
	// At is a time on CLOCK_BOOTTIME, so an order that is read late does not extend it; or never, or released.
	At time.Duration
}

const (
	never    time.Duration = math.MaxInt64 // only when the orders end
	released time.Duration = -1            // not at all
)

func bootTime() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &now) // every kernel that Go supports has it
	return time.Duration(now.Nano())
}

// serveOrders is the watchdog process. The orders end when their sender dies; it then kills every command that is left.
func serveOrders(orders io.Reader) {
	type guarded struct {
		groups commandGroups
		timer  *time.Timer
	}
	commands := make(map[int]guarded)
	decoder := json.NewDecoder(orders)
	for {
		var o order
		if decoder.Decode(&o) != nil {
			break
		}
		if c, ok := commands[o.Groups.Own]; ok {
			c.timer.Stop()
			delete(commands, o.Groups.Own)
		}
		if o.At != released {
			timer := time.AfterFunc(o.At-bootTime(), o.Groups.kill)
			commands[o.Groups.Own] = guarded{o.Groups, timer}
		}
	}
	for _, c := range commands {
		c.groups.kill()
	}
}

// orderTimeout is how long a watchdog may leave its pipe full before it is replaced.
const orderTimeout = 100 * time.Millisecond

// watchdog is this process's side of a watchdog process. It is safe for concurrent use.
type watchdog struct {
	mu     sync.Mutex // protects what follows
	cmd    *exec.Cmd  // nil if none runs
	orders *os.File
}

func (w *watchdog) open() error {
	if !canBeWatchdog {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.openLocked()
}

func (w *watchdog) openLocked() error {
	in, orders, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("start the watchdog: %w", err)
	}
	defer in.Close()
	// /proc/self/exe is this program even after an upgrade has replaced its file. In a session of its own, the watchdog
	// gets no signal that is meant for our job.
	cmd := &exec.Cmd{
		Path: "/proc/self/exe", Args: []string{watchdogName}, Dir: "/", Stdin: in, SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	if err := cmd.Start(); err != nil {
		orders.Close()
		return fmt.Errorf("start the watchdog: %w", err)
	}
	w.cmd, w.orders = cmd, orders
	return nil
}

// guard has a command killed at the deadline, unless that is zero, and when this process dies. Run repeats the call
// while the command exists, so a watchdog that replaces a dead one learns of every command.
func (w *watchdog) guard(groups commandGroups, deadline time.Time) {
	o := order{Groups: groups, At: never}
	if !deadline.IsZero() {
		o.At = bootTime() + time.Until(deadline)
	}
	w.send(o)
}

func (w *watchdog) release(groups commandGroups) { w.send(order{Groups: groups, At: released}) }

func (w *watchdog) send(o order) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.orders == nil || w.writeLocked(o) == nil {
		return
	}
	w.closeLocked()
	if w.openLocked() == nil {
		_ = w.writeLocked(o) // the next order tries again
	}
}

func (w *watchdog) writeLocked(o order) error {
	if err := w.orders.SetWriteDeadline(time.Now().Add(orderTimeout)); err != nil {
		return err
	}
	return json.NewEncoder(w.orders).Encode(o)
}

// close ends the watchdog for good.
func (w *watchdog) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closeLocked()
	w.orders = nil
}

// closeLocked kills the watchdog before it can see the end of its orders. The closed pipe stays, and fails the next order.
func (w *watchdog) closeLocked() {
	if w.cmd != nil {
		_ = w.cmd.Process.Kill() // it may be dead already
		_ = w.cmd.Wait()         // reports the kill
		w.orders.Close()
		w.cmd = nil
	}
}
