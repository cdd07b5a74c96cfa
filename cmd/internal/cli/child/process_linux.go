package child

import (
	"bytes"
	"errors"
	"iter"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// cldExited is the si_code of a child that has ended without a signal.
const cldExited = 1

// listingsMax limits how often one search lists the processes. On a busy machine every listing has new ones.
const listingsMax = 4

// process is a command's process group.
type process struct {
	supervisor *Supervisor
	cmd        *exec.Cmd
	id         int           // of the group and of its leader, the first process
	exited     chan struct{} // closed when the leader has ended; it stays a zombie until wait
	detached   bool          // it has a session of its own, and so no terminal
	signalled  bool          // a signal has ended the leader; readable once exited is closed
	subgroups  subgroups
	killTime   atomic.Pointer[time.Time]     // from when this process or the watchdog kills the groups; zero for never
	guarded    atomic.Pointer[commandGroups] // the groups as the watchdog knows them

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
	if !p.detached {
		p.subgroups.session = latchkeySession()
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
		var info unix.Siginfo
		for again := err == nil; again; {
			again = errors.Is(unix.Waitid(unix.P_PID, p.id, &info, unix.WEXITED|unix.WNOWAIT, nil), unix.EINTR)
		}
		p.signalled = info.Code != cldExited
	}()
	err := <-started
	p.subgroups.first = p.id
	if p.detached {
		p.subgroups.session = ownSession(p.id)
	}
	return err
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
	p.subgroups.search() // the signal may end their parents
	p.signal(s)
	p.signal(unix.SIGCONT)
}

// forwardToFirst is forward for the leader alone.
func (p *process) forwardToFirst(s syscall.Signal) {
	_ = unix.Kill(p.id, s) // fails as signal does
	_ = unix.Kill(p.id, unix.SIGCONT)
}

// stop is forward for a signal that asks for the command's end.
func (p *process) stop(s syscall.Signal) {
	p.subgroups.stopAll()
	p.forward(s)
}

func (p *process) terminate() { p.stop(unix.SIGTERM) }

// kill sends SIGKILL to the group and its subgroups.
func (p *process) kill() {
	p.subgroups.search()
	p.subgroups.searchSession()
	p.killGroups(p.subgroups.all())
}

// killGroups is the last step of kill. Any goroutine may call it.
func (p *process) killGroups(groups commandGroups) {
	p.killTime.Store(new(time.Now()))
	groups.kill()
}

// isBeingKilled reports whether a SIGSTOP may be the first step of commandGroups.kill.
func (p *process) isBeingKilled() bool { return passed(*p.killTime.Load()) }

// noteEndWithoutStop is for a leader that has ended although stop was not called. If a signal has ended it, all groups of
// the session are stopped. Otherwise no further ones are looked for.
func (p *process) noteEndWithoutStop() {
	if p.signalled {
		p.subgroups.stopAll()
		return
	}
	p.subgroups.session = nil
}

// spareSubgroups leaves the subgroups running if the leader, which has ended, did so without a signal.
func (p *process) spareSubgroups() {
	if !p.signalled {
		p.subgroups.release()
	}
}

// finish reports whether all processes have ended, after the leader has. The subgroups get SIGTERM only when the group
// is empty, because until then their parents may be stopping them in order.
func (p *process) finish() bool {
	ownRuns := groupRuns(p.id)
	p.subgroups.searchSession() // after that check, so that a group that the last process has started is found
	if ownRuns {
		return false
	}
	p.subgroups.terminate()
	return !p.subgroups.run()
}

// killAt sends the watchdog the deadline, and the subgroups that a search finds if one is due.
func (p *process) killAt(deadline time.Time) {
	p.killTime.Store(&deadline)
	p.guard(deadline) // first, because a search takes time
	if p.subgroups.searchDue() {
		p.subgroups.search()
		p.guard(deadline)
	}
}

func (p *process) guard(deadline time.Time) {
	groups := p.subgroups.all()
	p.guarded.Store(&groups)
	p.supervisor.watchdog.guard(groups, deadline)
}

// shareInterrupt passes a Ctrl-C that has ended the command on to our own group, which the terminal left out. A script
// that runs latchkey thus ends as it would with any other program, and latchkey waits for nothing more.
func (p *process) shareInterrupt(own *cmdutil.Signals) {
	state := p.cmd.ProcessState
	if !p.hadTerminal || state == nil {
		return
	}
	if status, ok := state.Sys().(syscall.WaitStatus); ok && status.Signal() == unix.SIGINT {
		_ = unix.Kill(0, unix.SIGINT) // cannot fail: this process is in the group
		own.Stopping(unix.SIGINT)     // waits for it, so that this process does not exit first
	}
}

// groupRuns reports whether a group has a process that has not ended. kill(2) cannot tell, because it counts zombies,
// and in a container there may be no process that reaps them.
func groupRuns(id int) bool { return groupHas(id, runs) }

// groupHas reports whether a group has a process that matches.
func groupHas(id int, matches func(pid int) bool) bool {
	if errors.Is(unix.Kill(-id, 0), unix.ESRCH) { // a search for each empty group would delay a stop
		return false
	}
	for pid := range allProcesses() {
		if its, err := unix.Getpgid(pid); err == nil && its == id && matches(pid) {
			return true
		}
	}
	return false
}

// allProcesses yields the id of each of the machine's processes. It then lists them again, up to listingsMax times in
// all, and yields the new ones. A process can fork and exit before the loop visits it, so with a single listing the loop
// would miss both the parent and the child.
func allProcesses() iter.Seq[int] {
	return func(yield func(int) bool) {
		seen := make(map[int]bool)
		for range listingsMax {
			started := slices.DeleteFunc(listProcesses(), func(pid int) bool { return seen[pid] })
			if len(started) == 0 {
				return
			}
			for _, pid := range started {
				seen[pid] = true
				if !yield(pid) {
					return
				}
			}
		}
	}
}

// listProcesses returns the ids of the machine's processes.
func listProcesses() (pids []int) {
	entries, _ := os.ReadDir("/proc") // without it the others are killed, not waited for
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}

// runs reports whether a process has a thread that has not ended.
func runs(pid int) bool { return statRuns(statOf(pid)) }

// statRuns is runs for the result of statOf.
func statRuns(fields [][]byte) bool {
	const state, threads = 0, 17
	return len(fields) > threads && (string(fields[state]) != "Z" || string(fields[threads]) != "1")
}

// statOf returns the fields of proc_pid_stat(5) that follow the name, or none if the process does not exist.
func statOf(pid int) [][]byte {
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	return bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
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
