//go:build !linux

package child

import (
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// Init does nothing on this system, which has no watchdog.
func Init() {}

// Supervisor starts commands. On this system they stay in our process group, which gives them the terminal and its
// signals, and no watchdog stops them if this process is killed or stopped. The zero value is ready to use.
type Supervisor struct{}

// Close does nothing on this system.
func (*Supervisor) Close() {}

// process is the command's first process. Those that it starts are not known.
type process struct {
	first  *os.Process
	exited chan struct{} // closed when it has ended
	result error         // readable once exited is closed
}

func (*Supervisor) start(cmd *exec.Cmd, _ time.Time, _ func(string)) (*process, error) {
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	p := &process{first: cmd.Process, exited: make(chan struct{})}
	go func() {
		defer close(p.exited)
		p.result = cmd.Wait()
	}()
	return p, nil
}

func (p *process) wait() error {
	<-p.exited
	return p.result
}

// signal ignores errors: the process may be gone, and Windows can only kill it.
func (p *process) signal(s syscall.Signal) { _ = p.first.Signal(s) }

func (p *process) terminate() { p.signal(syscall.SIGTERM) }

// forward passes on a signal that this process got. A terminal has sent its interrupt to the command as well.
func (p *process) forward(s syscall.Signal) {
	if s != syscall.SIGINT {
		p.signal(s)
	}
}

func (p *process) stop(s syscall.Signal) { p.forward(s) }

func (p *process) forwardToFirst(s syscall.Signal) { p.signal(s) }

func (p *process) kill() { p.signal(syscall.SIGKILL) }

func (*process) noteEndWithoutStop() {}

func (*process) spareSubgroups() {}

func (*process) finish() bool { return true }

func (*process) killAt(time.Time) {}

func (*process) shareInterrupt(*cmdutil.Signals) {}
