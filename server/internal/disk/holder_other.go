//go:build !linux

package disk

// LockHolder returns 0: only Linux tells which process holds a lock.
func LockHolder(string) (pid int) { return 0 }
