// Package ports gets loopback addresses from the kernel, for servers that must be told their address before they listen.
package ports

import (
	"testing"
)

// Addr returns a loopback address that refuses connections until the test listens on it. On Linux the kernel gives its
// port to no other socket until the test ends, also while the test's server is down.
func Addr(t testing.TB) string {
	t.Helper()
	addr, release, err := Reserve()
	if err != nil {
		t.Fatalf("reserve a port: %v", err)
	}
	t.Cleanup(release)
	return addr
}
