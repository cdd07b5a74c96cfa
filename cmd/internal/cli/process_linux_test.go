//go:build integration

package cli

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// A first argument with which the test program is latchkey, or a command for latchkey to run.
const (
	asLatchkey = "as-latchkey"
	asCommand  = "as-command"
)

// processPatience bounds the life of a process that a test starts.
const processPatience = time.Minute

var allSignals = []syscall.Signal{unix.SIGINT, unix.SIGTERM, unix.SIGHUP, unix.SIGQUIT, unix.SIGUSR1, unix.SIGUSR2}

// programs are what the test program can be instead, by its first argument.
var programs = map[string]func() int{asLatchkey: Main, asCommand: obedientCommand}

// obedientCommand reports its start and its signals on descriptor 3, and takes orders on descriptor 4. It exits with 0
// when they end. With the argument "noisy" it first writes more than a pipe holds, and exits with 1 if that fails.
func obedientCommand() int {
	events, orders := os.NewFile(3, "events"), os.NewFile(4, "orders")
	signals := make(chan os.Signal, 16)
	for _, s := range allSignals {
		signal.Notify(signals, s)
	}
	if os.Args[1] == "noisy" {
		if _, err := io.WriteString(io.MultiWriter(os.Stdout, os.Stderr), noise); err != nil {
			return 1
		}
	}
	fmt.Fprintln(events, "start", os.Getpid())
	go func() {
		for s := range signals {
			fmt.Fprintln(events, unix.SignalName(s.(syscall.Signal)))
		}
	}()
	if !bufio.NewScanner(orders).Scan() {
		return 0
	}
	// The one order is to become a program that any signal kills.
	panic(unix.Exec("/bin/sh", []string{"sh", "-c", "ulimit -c 0; echo mortal >&3; exec cat <&4"}, os.Environ()))
}

var noise = strings.Repeat("a line of the log\n", 10_000)

// outputStates open what a process gets as its standard output and error.
var outputStates = map[string]func(*testing.T) *os.File{
	"file": func(t *testing.T) *os.File {
		f, err := os.Create(filepath.Join(t.TempDir(), "log"))
		require.NoError(t, err)
		return f
	},
	"full": func(t *testing.T) *os.File {
		f, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
		require.NoError(t, err)
		return f
	},
	"closed": func(t *testing.T) *os.File {
		r, w := newPipe(t)
		require.NoError(t, r.Close())
		return w
	},
	"stalled": func(t *testing.T) *os.File {
		_, w := newPipe(t)
		fillPipe(t, w)
		return w
	},
}

// fillPipe writes as many zeros as an empty pipe holds.
func fillPipe(t *testing.T, w *os.File) {
	size, err := unix.FcntlInt(w.Fd(), unix.F_GETPIPE_SZ, 0)
	require.NoError(t, err)
	_, err = w.Write(make([]byte, size))
	require.NoError(t, err)
}

func newPipe(t *testing.T) (r, w *os.File) {
	r, w, err := os.Pipe()
	require.NoError(t, err)
	t.Cleanup(func() { _, _ = r.Close(), w.Close() })
	return r, w
}

// process is latchkey as a process of its own, which may run an obedientCommand.
type process struct {
	t      *testing.T
	cmd    *exec.Cmd
	events *bufio.Scanner
	orders *os.File
}

// spawn starts latchkey with out, which it closes, as its standard output and error.
func (s *shell) spawn(out *os.File, args ...string) *process {
	return s.spawnWith(out, out, args...)
}

// spawnWith is spawn with a standard output of its own, which it leaves open.
func (s *shell) spawnWith(out, errOut *os.File, args ...string) *process {
	t := s.t
	events, reports := newPipe(t)
	obeys, orders := newPipe(t)
	require.NoError(t, events.SetReadDeadline(time.Now().Add(processPatience)))
	cmd := exec.CommandContext(t.Context(), os.Args[0], append([]string{asLatchkey}, args...)...)
	cmd.Env = s.app(nil, nil, nil).Environ
	cmd.Stdout = out
	cmd.Stderr = errOut
	cmd.ExtraFiles = []*os.File{reports, obeys}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // without the terminal on which the tests may run
	require.NoError(t, cmd.Start())
	overdue := time.AfterFunc(processPatience, func() { _ = cmd.Process.Kill() })
	t.Cleanup(func() { _, _ = overdue.Stop(), cmd.Wait() })
	require.NoError(t, reports.Close())
	require.NoError(t, errOut.Close())
	return &process{t: t, cmd: cmd, events: bufio.NewScanner(events), orders: orders}
}

func (p *process) nextEvent() string {
	p.t.Helper()
	require.True(p.t, p.events.Scan(), "no event: %v", p.events.Err())
	return p.events.Text()
}

// started waits for the start of a command, and returns it.
func (p *process) started() *os.Process {
	p.t.Helper()
	pid, err := strconv.Atoi(strings.TrimPrefix(p.nextEvent(), "start "))
	require.NoError(p.t, err)
	command, err := os.FindProcess(pid)
	require.NoError(p.t, err)
	p.t.Cleanup(func() { _ = command.Release() })
	return command
}

// makeMortal has the command stop catching signals.
func (p *process) makeMortal() {
	p.t.Helper()
	_, err := io.WriteString(p.orders, "\n")
	require.NoError(p.t, err)
	require.Equal(p.t, "mortal", p.nextEvent())
}

// signal sends a signal to latchkey, and waits until that has acted on it: the kernel merges signals that are pending
// together, and one that is rightly ignored has no effect to wait for.
func (p *process) signal(s syscall.Signal) {
	p.t.Helper()
	require.NoError(p.t, p.cmd.Process.Signal(s))
	<-time.After(50 * time.Millisecond) // for a command to report a signal that it should not have got
	// The threads are read one after the other, so one pass can miss work that moves between them.
	deadline := time.Now().Add(processPatience)
	for idlePasses := 0; idlePasses < 2; {
		if p.idle() {
			idlePasses++
			continue
		}
		idlePasses = 0
		require.True(p.t, time.Now().Before(deadline), "latchkey stays busy after %s", unix.SignalName(s))
		<-time.After(time.Millisecond)
	}
}

// idleThread matches the status of a thread that has ended, or sleeps and has no signal pending.
var idleThread = regexp.MustCompile(`(?s)\nState:\t(Z|S.*\nSigPnd:\t0+\nShdPnd:\t0+\n)`)

// idle reports whether no thread of latchkey has anything to do.
func (p *process) idle() bool {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", p.cmd.Process.Pid))
	require.NoError(p.t, err)
	for _, thread := range threads {
		if status, err := os.ReadFile(thread); err != nil || !idleThread.Match(status) {
			return false
		}
	}
	return true
}

// finishCommand has this command and later ones exit with 0.
func (p *process) finishCommand() { require.NoError(p.t, p.orders.Close()) }

// exitCode waits for latchkey, which no signal may kill, and for its commands, which must report nothing more.
func (p *process) exitCode() int {
	p.t.Helper()
	_ = p.cmd.Wait() // the state has the result
	require.True(p.t, p.cmd.ProcessState.Exited(), p.cmd.ProcessState)
	require.False(p.t, p.events.Scan(), "unexpected event %q", p.events.Text())
	require.NoError(p.t, p.events.Err())
	return p.cmd.ProcessState.ExitCode()
}
