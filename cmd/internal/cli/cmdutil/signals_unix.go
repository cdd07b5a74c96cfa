//go:build unix

package cmdutil

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// UserSignals returns the signals whose meaning each program defines.
func UserSignals() []syscall.Signal { return []syscall.Signal{syscall.SIGUSR1, syscall.SIGUSR2} }

// hasTerminal reports whether the process has a controlling terminal, whatever its standard streams are.
func hasTerminal() bool {
	terminal, err := os.OpenFile("/dev/tty", os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	terminal.Close()
	return true
}

// leadsGroup reports whether the process leads its process group, as one does that was typed at a prompt.
func leadsGroup() bool {
	group, err := unix.Getpgid(0)
	return err == nil && group == os.Getpid()
}
