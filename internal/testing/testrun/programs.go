package testrun

import (
	"os"
	"os/exec"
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

// Missing ends a test that lacks an outside program. It skips the test, or fails it if the variable CI is true. No
// test is skipped in any other way.
func Missing(t testing.TB, reason error) {
	t.Helper()
	if os.Getenv("CI") == "true" {
		t.Fatalf("CI=true, so the test may not be skipped: %v", reason)
	}
	t.Skip(reason)
}
