package database

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// nobody is the ID of the user and group that replace root, as which PostgreSQL does not run.
const nobody = 65534

// giveToServer makes the server's user the owner of the paths.
func giveToServer(paths ...string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	for _, path := range paths {
		if err := os.Chown(path, nobody, nobody); err != nil {
			return err
		}
	}
	return nil
}

// process is one run of a program.
type process struct {
	cmd    *exec.Cmd
	exited chan struct{}
}

// startProcess runs a program as the server's user, and appends its output to the server's log.
func (s *Server) startProcess(program string, args ...string) (*process, error) {
	log, err := os.OpenFile(s.logFile(), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()

	cmd := exec.Command(program, args...)
	cmd.Dir = s.dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "TZ=UTC"}
	cmd.Stdout = log
	cmd.Stderr = log
	if os.Geteuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}
	err = harness.StartChild(cmd, s.engine.stopSignal)
	if errors.Is(err, os.ErrPermission) {
		return nil, fmt.Errorf("%w; the server's user needs access to the program and to %s", err, s.dir)
	}
	if err != nil {
		return nil, err
	}
	p := &process{cmd: cmd, exited: make(chan struct{})}
	go func() {
		defer close(p.exited)
		_ = cmd.Wait() // the result is in cmd.ProcessState
	}()
	return p, nil
}

// run is startProcess for a program that ends by itself, and waits for its success.
func (s *Server) run(ctx context.Context, program string, args ...string) error {
	p, err := s.startProcess(program, args...)
	if err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return errors.Join(context.Cause(ctx), p.kill())
	case <-p.exited:
	}
	if !p.cmd.ProcessState.Success() {
		return fmt.Errorf("%s: %s\n%s", program, p.cmd.ProcessState, s.Log())
	}
	return nil
}

// stop sends a signal and waits for the process to exit.
func (p *process) stop(signal syscall.Signal) error {
	err := p.cmd.Process.Signal(signal)
	if err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	<-p.exited
	return nil
}

// kill kills the process and its children, which in PostgreSQL each have a process group of their own.
func (p *process) kill() error {
	// A stopped parent neither starts nor reaps children, so their IDs stay valid.
	err := p.cmd.Process.Signal(syscall.SIGSTOP)
	if errors.Is(err, os.ErrProcessDone) {
		return nil
	}
	if err != nil {
		return err
	}
	awaitState(p.cmd.Process.Pid, stateStopped)

	children, err := childrenOf(p.cmd.Process.Pid)
	if err != nil {
		return err
	}
	for _, child := range children {
		if err := syscall.Kill(child, syscall.SIGKILL); err != nil {
			return err
		}
	}
	for _, child := range children {
		awaitState(child, stateZombie)
	}
	return p.stop(syscall.SIGKILL)
}

// States of a process in /proc.
const (
	stateStopped = "T"
	stateZombie  = "Z"
)

// awaitState waits until a process has the state or is gone.
func awaitState(pid int, want string) {
	for {
		state, _, err := readStat(pid)
		if err != nil || state == want {
			return
		}
		time.Sleep(time.Millisecond)
	}
}

func childrenOf(pid int) ([]int, error) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, err
	}
	var children []int
	for _, entry := range entries {
		candidate, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		_, parent, err := readStat(candidate)
		if err == nil && parent == pid {
			children = append(children, candidate)
		}
	}
	return children, nil
}

func readStat(pid int) (state string, parent int, err error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return "", 0, err
	}
	afterName := stat[bytes.LastIndexByte(stat, ')')+1:]
	_, err = fmt.Sscan(string(afterName), &state, &parent)
	return state, parent, err
}
