package child

import (
	"errors"
	"slices"
	"syscall"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// Role says what the signals of this process mean for a command while it runs. No signal kills this process meanwhile.
type Role int

const (
	// Main is a command that this process stands for. It gets every signal. Only SIGINT and SIGTERM also stop this
	// process: the command may take SIGHUP for a reload, and SIGQUIT for a dump of its threads.
	Main Role = iota
	// Attached is a command that stops with this process. It gets every signal, and each stop signal stops this process.
	Attached
	// Drained is a command that stops after a drain. It gets the first stop signal when the context of Run ends, and
	// until then no other, unless that is urgent. As for Main, SIGHUP is a reload and does not stop this process.
	Drained
	// Task is a command that may finish while this process stops. It gets no signal. The first urgent stop signal
	// stops it with its grace, and the next one kills it.
	Task
)

// ErrHurried is the cause when an urgent stop signal has stopped a Task.
var ErrHurried = errors.New("the stop signal was repeated")

// passed returns the signals that go to the command, and mean nothing for this process.
func (r Role) passed() []syscall.Signal {
	switch r {
	case Main:
		return append(cmdutil.UserSignals(), syscall.SIGHUP, syscall.SIGQUIT)
	case Drained:
		return append(cmdutil.UserSignals(), syscall.SIGHUP)
	case Attached:
		return cmdutil.UserSignals()
	default:
		return nil
	}
}

// isForFirst reports whether s goes to the command's first process alone, because it would kill that program's helpers.
func (r Role) isForFirst(s syscall.Signal) bool {
	return slices.Contains(cmdutil.UserSignals(), s) || r == Drained && s == syscall.SIGHUP
}

// stops reports whether s stops this process too, and so is certain to ask for the command's end.
func (r Role) stops(s syscall.Signal) bool { return !slices.Contains(r.passed(), s) }
