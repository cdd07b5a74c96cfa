package child

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// process is a command's process group.
type process struct {
	supervisor *Supervisor
	cmd        *exec.Cmd
	id         int           // of the group and of its leader, the first process
	exited     chan struct{} // closed when the leader has ended; it stays a zombie until wait
	detached   bool          // it has a session of its own, and so no terminal

	interactive bool // it gets the terminal whenever this process has it; protected by the supervisor's mu
	hadTerminal bool // at its end; written by wait
}

// spawn starts the leader in a group of its own.
func (p *process) spawn() error {
	// Pdeathsig covers the moment until the watchdog knows the group.
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: p.detached, Setpgid: !p.detached, Pdeathsig: syscall.SIGKILL}
	if p.interactive {
		p.cmd.SysProcAttr.Foreground, p.cmd.SysProcAttr.Ctty = true, unix.Stdin
	}
	started := make(chan error)
	go func() {
		defer close(p.exited)
		// Pdeathsig ties the child to the thread that started it, so that thread must stay until the child is gone.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := p.cmd.Start()
		if err == nil {
			p.id = p.cmd.Process.Pid
		}
		started <- err
		for again := err == nil; again; {
			again = errors.Is(unix.Waitid(unix.P_PID, p.id, new(unix.Siginfo), unix.WEXITED|unix.WNOWAIT, nil), unix.EINTR)
		}
	}()
	return <-started
}

// wait reaps the leader. The group must not be signalled afterwards.
func (p *process) wait() error {
	<-p.exited
	p.supervisor.remove(p)
	return p.cmd.Wait()
}

// signal sends s to the group. It fails for processes of another user, which Run then waits for.
func (p *process) signal(s syscall.Signal) { _ = unix.Kill(-p.id, s) }

// forward passes on a signal that this process got. A stopped process must be continued to handle it.
func (p *process) forward(s syscall.Signal) {
	p.signal(s)
	p.signal(unix.SIGCONT)
}

// forwardToFirst is forward for the leader alone.
func (p *process) forwardToFirst(s syscall.Signal) {
	_ = unix.Kill(p.id, s) // fails as signal does
	_ = unix.Kill(p.id, unix.SIGCONT)
}

func (p *process) terminate() { p.forward(unix.SIGTERM) }

// killAt tells the watchdog the deadline.
func (p *process) killAt(deadline time.Time) { p.supervisor.watchdog.guard(p.id, deadline) }

// shareInterrupt passes a Ctrl-C that has ended the command on to our own group, which the terminal left out. A script
// that runs latchkey thus ends as it would with any other program, and latchkey waits for nothing more.
func (p *process) shareInterrupt() {
	state := p.cmd.ProcessState
	if !p.hadTerminal || state == nil {
		return
	}
	if status, ok := state.Sys().(syscall.WaitStatus); ok && status.Signal() == unix.SIGINT {
		_ = unix.Kill(0, unix.SIGINT) // cannot fail: this process is in the group
	}
}

// othersRun reports whether the group has a process that has not ended. kill(2) cannot tell, because it counts zombies,
// and in a container there may be no process that reaps them.
func (p *process) othersRun() bool {
	entries, _ := os.ReadDir("/proc") // without it the others are killed, not waited for
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil || pid == p.id {
			continue
		}
		if group, err := unix.Getpgid(pid); err == nil && group == p.id && runs(pid) {
			return true
		}
	}
	return false
}

// runs reports whether a process has a thread that has not ended.
func runs(pid int) bool {
	const state, threads = 0, 17 // among the fields after the name; see proc_pid_stat(5)
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	return err == nil && len(fields) > threads && (string(fields[state]) != "Z" || string(fields[threads]) != "1")
}

// childStatus is how siginfo_t begins for SIGCHLD. unix.Siginfo does not name these fields.
type childStatus struct {
	_                [3]int32
	_                [0]uintptr // aligns the union
	pid, uid, status int32
}

// stoppedBy returns the signal that has stopped the leader since the last call, or 0.
func (p *process) stoppedBy() syscall.Signal {
	var info unix.Siginfo
	err := unix.Waitid(unix.P_PID, p.id, &info, unix.WSTOPPED|unix.WNOHANG, nil)
	if child := (*childStatus)(unsafe.Pointer(&info)); err == nil && child.pid != 0 {
		return syscall.Signal(child.status)
	}
	return 0
}
