//go:build unix

package peer

import "syscall"

// nonBlockingWrites says that a socket can be written without waiting for it.
const nonBlockingWrites = true

// tryOnce tells the runtime that it is done, whatever was written, so that nothing is parked. mu is held.
func (l *link) tryOnce(fd uintptr) bool {
	for {
		n, err := syscall.Write(int(fd), l.out)
		if err == syscall.EINTR {
			continue
		}
		l.taken = max(n, 0)
		return true
	}
}
