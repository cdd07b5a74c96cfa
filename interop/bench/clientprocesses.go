package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// role is what a process does in a run of clients.
type role string

const (
	producerRole role = "producer" // it also takes the locks
	workerRole   role = "worker"
	agentRole    role = "agent"
	serverRole   role = "server"

	listenTimeout = 30 * time.Second
	listenRetry   = 5 * time.Millisecond
	logTailBytes  = 4096
)

var roles = []role{producerRole, workerRole, agentRole, serverRole}

// processSet owns the processes of one run. Each leads a process group, which includes the children that it forks.
type processSet struct {
	dir     string                  // their working directory
	log     *os.File                // their output
	fail    context.CancelCauseFunc // is called when one ends
	groups  map[int]role
	waiters sync.WaitGroup
}

func newProcessSet(fail context.CancelCauseFunc) (*processSet, error) {
	dir, err := os.MkdirTemp("", "interop-run-")
	if err != nil {
		return nil, err
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return &processSet{dir: dir, log: log, fail: fail, groups: make(map[int]role)}, nil
}

func (s *processSet) start(as role, cmd *exec.Cmd) error {
	cmd.Dir = s.dir
	cmd.Stdout = s.log
	cmd.Stderr = s.log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := harness.StartChild(cmd, syscall.SIGKILL); err != nil {
		return fmt.Errorf("start the %s: %w", as, err)
	}
	s.groups[cmd.Process.Pid] = as
	s.waiters.Go(func() {
		_ = cmd.Wait() // the state has the reason
		s.fail(fmt.Errorf("the %s has ended: %v", as, cmd.ProcessState))
	})
	return nil
}

// serve starts a process, and waits until it accepts connections at address.
func (s *processSet) serve(ctx context.Context, as role, cmd *exec.Cmd, address string) error {
	if err := s.start(as, cmd); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, listenTimeout)
	defer cancel()
	var dialer net.Dialer
	for {
		conn, err := dialer.DialContext(ctx, "tcp", address)
		if err == nil {
			return conn.Close()
		}
		if wait(ctx, listenRetry) != nil {
			return fmt.Errorf("wait for the %s at %s: %w", as, address, context.Cause(ctx))
		}
	}
}

// cpu returns the CPU time that the running processes of each role have used.
func (s *processSet) cpu() (map[role]time.Duration, error) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, err
	}
	used := make(map[role]time.Duration)
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		group, err := syscall.Getpgid(pid)
		as, ours := s.groups[group]
		if err != nil || !ours {
			continue
		}
		cpu, err := harness.ProcessCPU(pid)
		if err != nil {
			return nil, fmt.Errorf("CPU time of the %s: %w", as, err)
		}
		used[as] += cpu
	}
	return used, nil
}

// output returns the end of what the processes have printed.
func (s *processSet) output() string {
	data, _ := os.ReadFile(s.log.Name()) // it only adds detail to another error
	return string(data[max(0, len(data)-logTailBytes):])
}

// close kills the processes, and removes their files.
func (s *processSet) close() error {
	for group := range s.groups {
		_ = syscall.Kill(-group, syscall.SIGKILL) // it may have ended
	}
	s.waiters.Wait()
	return errors.Join(s.log.Close(), os.RemoveAll(s.dir))
}
