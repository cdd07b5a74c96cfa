package testrun

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
)

// Program returns the path of an outside program that the test needs. If there is none, it calls Missing.
func Program(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		Missing(t, err)
	}
	return path
}

// WriteProgram writes an executable file. No process is forked meanwhile: the child of a parallel test would keep the
// file open for writing, and executing it would fail with ETXTBSY.
func WriteProgram(t testing.TB, path, text string) {
	t.Helper()
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
}

// Missing ends a test that lacks an outside program. It skips the test, or fails it if the variable CI is true.
// SkipBelow is the only other way to skip a test.
func Missing(t testing.TB, reason error) {
	t.Helper()
	if os.Getenv("CI") == "true" {
		t.Fatalf("CI=true, so the test may not be skipped: %v", reason)
	}
	t.Skip(reason)
}
