//go:build !unix

package cmdutil

import "syscall"

// UserSignals returns the signals whose meaning each program defines. This system has none.
func UserSignals() []syscall.Signal { return nil }

func inForeground() bool { return false }

func hasTerminal() bool { return false }
