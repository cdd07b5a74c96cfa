package child

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// ScriptHint follows the error of a file that exists but cannot be started.
const ScriptHint = "(for a script, check its #! line and its line endings)"

// shebangBytesMax is how much of a #! line Linux reads.
const shebangBytesMax = 256

var errCRLF = errors.New("its #! line ends in CRLF")

// Check returns an error if the program name does not exist, or is certain not to start.
func Check(name string) error {
	file, err := exec.LookPath(name)
	if err != nil {
		return err
	}
	return checkScript(file)
}

// checkScript refuses a script whose CRLF keeps it from starting. Behind env or a shell option it would seem to start,
// and then fail with an exit code like any other.
func checkScript(file string) error {
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() {
		return nil // starting it gives the error
	}
	f, err := os.Open(file)
	if err != nil {
		return nil // a program need not be readable
	}
	defer f.Close()
	head, _ := io.ReadAll(io.LimitReader(f, shebangBytesMax)) // a short head matches nothing
	line, _, _ := strings.Cut(string(head), "\n")
	if command, ok := strings.CutPrefix(line, "#!"); ok && brokenByCR(command) {
		return fmt.Errorf("%s: %w %s", file, errCRLF, ScriptHint)
	}
	return nil
}

// brokenByCR reports whether the command of a #! line ends in a CR that makes it fail. perl -w, for one, ignores it.
func brokenByCR(command string) bool {
	if !strings.HasSuffix(command, "\r") {
		return false
	}
	words := strings.FieldsFunc(command, func(r rune) bool { return r == ' ' || r == '\t' })
	interpreter := path.Base(words[0])
	switch {
	case len(words) == 1:
		return true
	case interpreter == "env":
		return !strings.HasPrefix(words[1], "-")
	}
	return slices.Contains([]string{"sh", "bash", "dash"}, interpreter)
}

// explainStart adds the hint to the error of a program that was found, and did not start.
func explainStart(name string, err error) error {
	if _, missing := exec.LookPath(name); missing == nil && IsUnstartable(err) {
		return fmt.Errorf("%w %s", err, ScriptHint)
	}
	return err
}

// IsUnstartable reports whether err says that a program cannot be started with any input or environment.
func IsUnstartable(err error) bool {
	return StartCode(err) == cmdutil.ExitNotFound || errors.Is(err, os.ErrPermission) || errors.Is(err, syscall.ENOEXEC)
}

// StartCode is the exit code of a command that did not start.
func StartCode(err error) int {
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, os.ErrNotExist) || errors.Is(err, errCRLF) {
		return cmdutil.ExitNotFound
	}
	return cmdutil.ExitNotExecutable
}
