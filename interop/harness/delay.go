package harness

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// Delays make a cluster on one machine behave like one on several, with slower disks.
type Delays struct {
	Sync time.Duration // added to each fsync and fdatasync
	Link time.Duration // added to each message between members, in each direction
}

// Cloud has the delays of members on network block storage in neighbouring zones, a round trip of 1 ms apart.
var Cloud = Delays{Sync: 2 * time.Millisecond, Link: 500 * time.Microsecond}

// Start starts a program that is not a member, with its syncs delayed. Call release after it has exited.
func (d Delays) Start(cmd *exec.Cmd) (release func(), err error) {
	if d.Sync == 0 {
		return func() {}, cmd.Start()
	}
	started, gone, served := make(chan error), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(served)
		runtime.LockOSThread() // never unlocked: the thread, with its filter, ends with this goroutine
		fd, err := intercept()
		if err != nil {
			started <- err
			return
		}
		started <- cmd.Start()
		(&disk{delay: d.Sync}).serve(fd, gone)
	}()
	release = func() { close(gone); <-served }
	if err := <-started; err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// Relay returns an address at which target is reached with the links' delay.
func (d Delays) Relay(target string) (address string, stop func(), err error) {
	if d.Link == 0 {
		return target, func() {}, nil
	}
	n, err := openNetwork([]*Member{{Name: target, listenURL: target}}, []string{net.JoinHostPort("127.0.0.1", "0")})
	if err != nil {
		return "", nil, err
	}
	n.oneWay.Store(int64(d.Link))
	return n.doors[0].Addr().String(), n.close, nil
}

// preciseMax is the longest delay that sleep times with the kernel. An idle Go process fires its own timers up to a
// millisecond late, which would double a cloud's delays.
const preciseMax = 10 * time.Millisecond

// sleep waits for d. It returns false if cancel is closed first, which a short wait does not notice.
func sleep(d time.Duration, cancel <-chan struct{}) bool {
	if d <= 0 || d <= preciseMax && sleepPrecisely(d) == nil {
		return true
	}
	select {
	case <-time.After(d):
		return true
	case <-cancel:
		return false
	}
}

func sleepPrecisely(d time.Duration) error {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return err
	}
	timer := os.NewFile(uintptr(fd), "timerfd")
	if err = unix.TimerfdSettime(fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil); err == nil {
		var expirations [8]byte
		_, err = timer.Read(expirations[:])
	}
	return errors.Join(err, timer.Close())
}
