//go:build !linux || !integration

package cli

// programs are what the test program can be instead, by its first argument. The tests that need them are integration tests
// for Linux.
var programs map[string]func() int
