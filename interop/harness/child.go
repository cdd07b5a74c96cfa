package harness

import (
	"errors"
	"os/exec"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// StartChild starts cmd, which receives the signal when this process ends, even by a crash. It changes cmd.SysProcAttr.
//
// Use it instead of setting Pdeathsig. Linux sends that signal when the thread that started the child ends, and each
// member ends an arbitrary thread when it stops. So the thread is reserved until the child has exited.
func StartChild(cmd *exec.Cmd, signal syscall.Signal) error {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = signal
	started := make(chan error)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		if err := cmd.Start(); err != nil {
			started <- err
			return
		}
		pid := cmd.Process.Pid
		started <- nil
		_ = awaitChild(pid, unix.WEXITED) // it fails if cmd.Wait was faster
	}()
	return <-started
}

// awaitChild waits until a child is in a state, unix.WEXITED or unix.WSTOPPED. It leaves the exit status to exec.Cmd.Wait.
func awaitChild(pid, state int) error {
	for {
		err := unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), state|unix.WNOWAIT, nil)
		if !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}
