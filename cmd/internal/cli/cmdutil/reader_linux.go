package cmdutil

import (
	"errors"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// onReaderGone calls gone when the other end of pipe is closed, until release is called.
func onReaderGone(pipe *os.File, gone func()) (release func()) {
	released, releasing, err := os.Pipe()
	if err != nil {
		return func() {} // the next write notices
	}
	// Without events, poll(2) reports only errors and hangups.
	watched := []unix.PollFd{{Fd: int32(pipe.Fd())}, {Fd: int32(released.Fd())}}
	var poller sync.WaitGroup
	poller.Go(func() {
		_, err := unix.Poll(watched, -1)
		for errors.Is(err, unix.EINTR) {
			_, err = unix.Poll(watched, -1)
		}
		if watched[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0 {
			gone()
		}
	})
	return sync.OnceFunc(func() {
		releasing.Close()
		poller.Wait()
		released.Close()
	})
}
