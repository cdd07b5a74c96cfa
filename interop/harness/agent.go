package harness

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"syscall"
)

// Agent is a running "latchkey agent". Its methods must not be called concurrently.
type Agent struct {
	// URL stays the same over restarts.
	URL string

	program string
	args    []string
	log     io.Writer
	cmd     *exec.Cmd
}

// StartAgent builds and starts an agent of the cluster, which logs to log. The caller kills it.
func (c *Cluster) StartAgent(ctx context.Context, log io.Writer, flags ...string) (*Agent, error) {
	program, err := Build(ctx, ToolLatchkey)
	if err != nil {
		return nil, err
	}
	addrs, err := ReservePorts(1)
	if err != nil {
		return nil, err
	}
	args := append([]string{"agent", "--listen=" + addrs[0], "--endpoints=" + strings.Join(c.Endpoints(), ",")}, flags...)
	scheme := "http://"
	if slices.ContainsFunc(flags, func(flag string) bool { return strings.HasPrefix(flag, "--listen-cert") }) {
		scheme = "https://"
	}
	a := &Agent{URL: scheme + addrs[0], program: program, args: args, log: log}
	return a, a.Start(ctx)
}

// Start runs the agent's process and returns when it listens. The end of ctx kills it.
func (a *Agent) Start(ctx context.Context) error {
	a.cmd = exec.CommandContext(ctx, a.program, a.args...)
	a.cmd.Stderr = a.log
	out, err := a.cmd.StdoutPipe()
	if err == nil {
		err = a.cmd.Start()
	}
	if err != nil {
		return fmt.Errorf("start agent: %w", err)
	}
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		return fmt.Errorf("start agent: %w", errors.Join(err, a.cmd.Wait()))
	}
	return nil
}

// Signal sends a signal to the process.
func (a *Agent) Signal(s syscall.Signal) error { return a.cmd.Process.Signal(s) }

// Wait waits for the end of the process, and returns an error unless its exit code is 0.
func (a *Agent) Wait() error { return a.cmd.Wait() }

// Kill ends the process with SIGKILL, if it runs, and waits for its end.
func (a *Agent) Kill() {
	_ = a.Signal(syscall.SIGKILL)
	_ = a.Wait()
}
