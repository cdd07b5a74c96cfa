//go:build unix

package cmdutil

import "syscall"

// UserSignals returns the signals whose meaning each program defines.
func UserSignals() []syscall.Signal { return []syscall.Signal{syscall.SIGUSR1, syscall.SIGUSR2} }
