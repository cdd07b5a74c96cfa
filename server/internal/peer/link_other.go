//go:build !unix

package peer

// nonBlockingWrites is false: the runtime uses overlapped I/O here, so every message goes through the writer goroutine.
const nonBlockingWrites = false

func (l *link) tryOnce(uintptr) bool { return true }
