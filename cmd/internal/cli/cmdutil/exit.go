package cmdutil

import (
	"errors"
	"fmt"
	"strings"
)

// The exit codes that every command shares. `latchkey lock` and `latchkey elect` have more.
const (
	ExitOK    = 0
	ExitError = 1 // the command could not do what it was asked
	ExitUsage = 2 // the command line is invalid

	exitUncertain = 3 // the outcome is unknown
)

// ExitBatchFailed is the exit code of `latchkey batch wait` for a batch that has ended without success.
const ExitBatchFailed = 4

// ExitJobFailed is the same for `latchkey queue get --watch` and a job.
const ExitJobFailed = ExitBatchFailed

// The exit codes of `latchkey lock` and `elect`, beside those of their command; they are
// the same that timeout(1) and env(1) have.
const (
	ExitNotAcquired   = 124 // another client holds the lock, or the wait has expired
	ExitFailed        = 125 // the lock could not be taken, or was lost; so with leadership
	ExitNotExecutable = 126
	ExitNotFound      = 127
)

// UsageError is an invalid command line.
type UsageError struct{ Err error }

func (e UsageError) Error() string { return e.Err.Error() }

func (e UsageError) Unwrap() error { return e.Err }

// UsageErrorf returns an error that exits with ExitUsage.
func UsageErrorf(format string, args ...any) error {
	return UsageError{fmt.Errorf(format, args...)}
}

// ExitCode is an error that carries the code to exit with. A nil err is
// reported by the code alone.
type ExitCode struct {
	Code int
	Err  error
}

func (e ExitCode) Error() string {
	if e.Err == nil {
		return fmt.Sprintf("exit code %d", e.Code)
	}
	return e.Err.Error()
}

func (e ExitCode) Unwrap() error { return e.Err }

// Uncertain returns the error for an unknown outcome, with advice that replaces that of [App.Explain].
func Uncertain(err error, advice string) error {
	return ExitCode{exitUncertain, errors.New(err.Error() + ": " + advice)}
}

// CodeOf says what to exit with after err.
func CodeOf(err error) int {
	var usage UsageError
	var code ExitCode
	switch {
	case err == nil:
		return ExitOK
	case errors.As(err, &code):
		return code.Code
	case errors.As(err, &usage):
		return ExitUsage
	default:
		return ExitError
	}
}

// MessageOf is the line to print about err; empty when there is none.
func MessageOf(err error) string {
	var code ExitCode
	if err == nil || errors.As(err, &code) && code.Err == nil {
		return ""
	}
	return oneLine(err.Error())
}

// oneLine makes a message safe for a terminal or a log, whatever text it quotes.
func oneLine(message string) string {
	return escapeUnsafe(strings.ReplaceAll(strings.TrimSpace(message), "\n", "; "))
}
