//go:build unix

package cmdutil

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// UserSignals returns the signals whose meaning each program defines.
func UserSignals() []syscall.Signal { return []syscall.Signal{syscall.SIGUSR1, syscall.SIGUSR2} }

// inForeground reports whether the process is in the group to which its terminal sends Ctrl-C, whatever its standard
// streams are.
func inForeground() bool {
	terminal, err := os.OpenFile("/dev/tty", os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer terminal.Close()
	foreground, err := unix.IoctlGetInt(int(terminal.Fd()), unix.TIOCGPGRP)
	if err != nil {
		return false
	}
	group, err := unix.Getpgid(0)
	return err == nil && group == foreground
}

// hasTerminal reports whether the process has a controlling terminal.
func hasTerminal() bool {
	terminal, err := os.OpenFile("/dev/tty", os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	terminal.Close()
	return true
}
