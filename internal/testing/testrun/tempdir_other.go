//go:build !linux

package testrun

// TempInMemory does nothing: only Linux has a tmpfs at a known path.
func TempInMemory() {}
