package recipes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/child"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// The exit codes of a command that say more than that it failed, as in sysexits.h.
const (
	exitDataErr  = 65
	exitTempFail = 75
)

// tailBytes leaves room for the exit code in the 1,024 bytes that a queue keeps of an error.
const tailBytes = 900

var (
	errStopped   = errors.New("the command was stopped")
	errCannotRun = errors.New("cannot run the command")
)

// workerCommand is the command that a worker runs for each job or message.
type workerCommand struct {
	app        *cmdutil.App
	argv       []string
	grace      time.Duration
	supervisor child.Supervisor
}

// newTask returns a command that has no input, and may finish while this process stops.
func newTask(a *cmdutil.App, supervisor *child.Supervisor, argv []string, variables ...string) *child.Command {
	g := child.NewCommand(a, argv, variables...)
	g.In = nil
	g.Role = child.Task
	g.Lost = errStopped
	g.Supervisor = supervisor
	return g
}

func cannotRun(err error) error {
	return cmdutil.ExitCode{Code: child.StartCode(err), Err: fmt.Errorf("%w: %w", errCannotRun, err)}
}

// stoppedByOutage reports whether a command was stopped because its lease was not renewed. That is no failure of its task.
func stoppedByOutage(err error) bool { return errors.Is(err, errStopped) && child.IsExpiry(err) }

// run runs the command, stops it when ctx ends, and returns the end of its standard error. An exit code other than 0 is
// returned as an ExitCode. For a program that cannot be started with any input, the error is errCannotRun, and for one
// that has died of the signal that stops the worker, errDrained.
func (c *workerCommand) run(ctx context.Context, lease child.Lease, t task, out *cmdutil.RelayPipe) (stderr string, err error) {
	var end tail
	g := newTask(c.app, &c.supervisor, c.argv, t.variables...)
	g.Out = out.File
	g.OutBlocked = out.Blocked
	g.ErrOut = io.MultiWriter(&end, c.app.Notes())
	g.Grace = c.grace
	g.Lease = lease
	g.In = bytes.NewReader(t.Data)
	code, err := g.Run(context.WithoutCancel(ctx), ctx)
	switch {
	case err == nil && code == cmdutil.ExitOK:
	case err == nil && g.Signals.Stopping(child.SignalOfCode(code)):
		err = errDrained
	case err == nil:
		err = cmdutil.ExitCode{Code: code, Err: fmt.Errorf("exit code %d", code)}
	case code != cmdutil.ExitFailed && child.IsUnstartable(err):
		err = cannotRun(err)
	}
	return strings.TrimSpace(strings.ToValidUTF8(string(end), "?")), err
}

// tail keeps the last tailBytes that are written to it.
type tail []byte

func (t *tail) Write(p []byte) (int, error) {
	*t = append(*t, p[max(0, len(p)-tailBytes):]...)
	*t = (*t)[max(0, len(*t)-tailBytes):]
	return len(p), nil
}
