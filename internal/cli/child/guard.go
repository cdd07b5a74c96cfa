// Package child runs a user's command for as long as a lock, a leadership or a job is held.
package child

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
	"time"

	"github.com/latchkey-go/latchkey/internal/cli/cmdutil"
)

// DefaultGrace is the default time between SIGTERM and SIGKILL.
const DefaultGrace = 5 * time.Second

// Command is a command that may run only while something is held.
type Command struct {
	Argv   []string
	Env    []string // "NAME=value", all of them
	In     io.Reader
	Out    io.Writer
	ErrOut io.Writer
	// Grace is how long the command may take to end after SIGTERM.
	Grace time.Duration
	// Lost is what run returns when held ends; ErrLost if it is nil.
	Lost error
}

// ErrLost is what run returns when the command was stopped because the lock that
// it needs was lost.
var ErrLost = errors.New("the lock was lost while the command ran")

// Run executes the command and waits for its end. It returns the command's
// exit code in the way of shells: 128 and the number for one that a signal
// ended, 126 for one that cannot be executed, 127 for one that does not exist.
//
// When held ends the command is stopped, with SIGTERM and, if it is not gone
// after the grace, with SIGKILL; the error is then g.lost with the cause, once
// the command is gone. When ctx ends because of a signal the signal is passed
// on, as are those that follow, and run goes on waiting: it is up to the command
// what to do about them.
//
// If this process dies, so does the command (on Linux): nobody would be left
// to stop it.
func (g *Command) Run(ctx, held context.Context) (int, error) {
	cmd := exec.Command(g.Argv[0], g.Argv[1:]...)
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = g.Env, g.In, g.Out, g.ErrOut
	cmd.WaitDelay = g.Grace
	own := isolate(cmd)

	var result error // set before ended is closed
	started, ended := make(chan error, 1), make(chan struct{})
	go func() {
		defer close(ended)
		// The kernel ties the child to the thread that started it, not to the
		// process, so that thread must stay until the child is gone.
		runtime.LockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			result = cmd.Wait()
		}
	}()
	if err := <-started; err != nil {
		return StartCode(err), fmt.Errorf("run %s: %w", g.Argv[0], err)
	}
	child := &process{cmd.Process, own}
	// Without this a second signal would kill us, and so the command, without its grace.
	signals := make(chan os.Signal, 1)
	if ctx.Done() != nil { // else signals are the caller's business
		signal.Notify(signals, cmdutil.Endings()...)
		defer signal.Stop(signals)
	}
	var more <-chan os.Signal // nil until ctx is done
	for over := ctx.Done(); held.Err() == nil; {
		select {
		case <-ended:
			return exitOf(result)
		case <-held.Done():
		case <-over:
			select {
			case <-signals: // the one that has ended ctx; what follows on passing it on is another
			default:
			}
			if i, ok := cmdutil.SignalOf(ctx); ok {
				child.forward(i.Signal)
			}
			over, more = nil, signals
		case s := <-more:
			number, _ := s.(syscall.Signal)
			child.forward(number)
		}
	}
	lost := fmt.Errorf("%w: %w", cmp.Or(g.Lost, ErrLost), context.Cause(held))
	child.signal(syscall.SIGTERM)
	grace := time.NewTimer(g.Grace)
	defer grace.Stop()
	select {
	case <-ended:
	case <-grace.C:
		child.signal(syscall.SIGKILL)
		<-ended
	}
	// What the command left behind in its group ends as well.
	if own {
		child.signal(syscall.SIGKILL)
	}
	return cmdutil.ExitFailed, lost
}

// process is a child, alone in its own process group or one of ours.
type process struct {
	*os.Process
	ownGroup bool
}

// forward passes on a signal that this process got. A terminal sends its
// interrupts to the whole group, so a child in ours has had its own.
func (p *process) forward(s syscall.Signal) {
	if p.ownGroup || s != syscall.SIGINT {
		p.signal(s)
	}
}

// StartCode is the exit code of a command that did not start.
func StartCode(err error) int {
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, os.ErrNotExist) {
		return cmdutil.ExitNotFound
	}
	return cmdutil.ExitNotExecutable
}

// exitOf is the exit code of a command that ended by itself.
func exitOf(err error) (int, error) {
	var exit *exec.ExitError
	switch {
	case err == nil, errors.Is(err, exec.ErrWaitDelay):
		return cmdutil.ExitOK, nil
	case !errors.As(err, &exit):
		return cmdutil.ExitFailed, err
	}
	if status, ok := exit.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return 128 + int(status.Signal()), nil
	}
	return exit.ExitCode(), nil
}
