package clitest

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// exitTimeoutMillis bounds the wait for a process that must end.
const exitTimeoutMillis = 30_000

// WatchExit returns a function that waits until a running process has ended. It need not be a child of this one.
func WatchExit(t *testing.T, pid int) (await func()) {
	t.Helper()
	fd, err := unix.PidfdOpen(pid, 0)
	require.NoError(t, err)
	return watchPidfd(t, pid, fd)
}

// AwaitExit waits until a process has ended, which it may have already.
func AwaitExit(t *testing.T, pid int) {
	t.Helper()
	fd, err := unix.PidfdOpen(pid, 0)
	if errors.Is(err, unix.ESRCH) || errors.Is(err, unix.EINVAL) { // some kernels say EINVAL while it is being reaped
		return
	}
	require.NoError(t, err)
	watchPidfd(t, pid, fd)()
}

func watchPidfd(t *testing.T, pid, fd int) (await func()) {
	t.Cleanup(func() { require.NoError(t, unix.Close(fd)) })
	return func() {
		t.Helper()
		for {
			ready, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, exitTimeoutMillis)
			if !errors.Is(err, unix.EINTR) {
				require.NoError(t, err)
				require.Equal(t, 1, ready, "process %d still runs", pid)
				return
			}
		}
	}
}
