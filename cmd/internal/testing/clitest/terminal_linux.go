package clitest

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// outputTimeout bounds the wait for output on a terminal.
const outputTimeout = 30 * time.Second

// Terminal is an interactive bash on a terminal. Its prompt is "ready>", and $run is the test program.
type Terminal struct {
	t      *testing.T
	master *os.File
	unread string
}

// NewTerminal starts the shell with the variables, given as "NAME=value", and waits for its prompt.
func NewTerminal(t *testing.T, variables ...string) *Terminal {
	t.Helper()
	bash := testrun.Program(t, "bash") // for job control
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	require.NoError(t, err)
	c := &Terminal{t: t, master: os.NewFile(uintptr(fd), "ptmx")}
	require.NoError(t, unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetUint32(fd, unix.TIOCGPTN)
	require.NoError(t, err)
	slave, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	require.NoError(t, err)
	defer slave.Close()
	self, err := os.Executable()
	require.NoError(t, err)
	shell := exec.CommandContext(t.Context(), bash, "--norc", "--noediting", "-i")
	shell.Env = append([]string{"PATH=/bin:/usr/bin", "PS1=ready>", "HISTFILE=", "run=" + self}, variables...)
	shell.Stdin, shell.Stdout, shell.Stderr = slave, slave, slave
	shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	require.NoError(t, shell.Start())
	t.Cleanup(func() {
		require.NoError(t, c.master.Close())
		_ = shell.Wait() // the end of the test has killed it
	})
	c.expect("ready>")
	return c
}

// Play types the first text of a dialogue, waits until the second one is printed, and so on.
func (c *Terminal) Play(dialogue ...string) {
	c.t.Helper()
	for i := 0; i < len(dialogue); i += 2 {
		_, err := io.WriteString(c.master, dialogue[i])
		require.NoError(c.t, err)
		c.expect(dialogue[i+1])
	}
}

func (c *Terminal) expect(text string) {
	c.t.Helper()
	require.NoError(c.t, c.master.SetReadDeadline(time.Now().Add(outputTimeout)))
	for buf := make([]byte, 4096); !strings.Contains(c.unread, text); {
		n, err := c.master.Read(buf)
		require.NoError(c.t, err, "waiting for %q after %q", text, c.unread)
		c.unread += string(buf[:n])
	}
	_, c.unread, _ = strings.Cut(c.unread, text)
}
