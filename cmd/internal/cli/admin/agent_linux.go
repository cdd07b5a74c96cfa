package admin

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// unacknowledgedMS covers the 10 s that a line of the agent promises at most, and the longest default stop time.
const unacknowledgedMS = 15_000

// limitUnacknowledged makes a listener's connections fail when the caller's machine has gone. TCP keep-alive does not
// apply while data is unacknowledged, so the caller would otherwise keep its lock for about 15 minutes.
func limitUnacknowledged(_, _ string, c syscall.RawConn) (err error) {
	if failed := c.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, unacknowledgedMS)
	}); failed != nil {
		return failed
	}
	return err
}
