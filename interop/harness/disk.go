package harness

import (
	"errors"
	"fmt"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// disk delays a member's fsync and fdatasync calls, whatever the server and the file system.
//
// The member's process inherits a seccomp filter that suspends these calls and notifies the harness, which lets each continue when its time has come. That
// needs Linux 5.8, and no privileges.
type disk struct {
	mu      sync.Mutex    // protects the fields below
	delay   time.Duration // before each sync
	stalled chan struct{} // closed when the stall ends; nil without one
}

// notification and verdict are the kernel's seccomp_notif and seccomp_notif_resp.
type (
	notification struct {
		id uint64
		_  [72]byte
	}
	verdict struct {
		id    uint64
		_     [12]byte
		flags uint32
	}
)

// intercept filters the syncs of the calling thread, which must be locked and never unlocked, and of the processes that it starts. The result, a file
// descriptor, is for serve.
func intercept() (int, error) {
	const jumpIfEqual, ret = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, unix.BPF_RET | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the call
		{Code: jumpIfEqual, K: unix.SYS_FSYNC, Jt: 1},
		{Code: jumpIfEqual, K: unix.SYS_FDATASYNC, Jf: 1},
		{Code: ret, K: unix.SECCOMP_RET_USER_NOTIF},
		{Code: ret, K: unix.SECCOMP_RET_ALLOW},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, fmt.Errorf("intercept syncs: %w", err)
	}
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_NEW_LISTENER, uintptr(unsafe.Pointer(program)))
	if errno != 0 {
		return 0, fmt.Errorf("intercept syncs: %w", errno)
	}
	return int(fd), nil
}

// pollMillis is how often serve looks whether the process is gone.
const pollMillis = 50

// serve answers notifications until gone is closed, and then closes fd.
func (d *disk) serve(fd int, gone <-chan struct{}) {
	var waiting sync.WaitGroup
	defer func() { _ = unix.Close(fd) }()
	defer waiting.Wait()
	for {
		select {
		case <-gone:
			return
		default:
		}
		events := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		if _, err := unix.Poll(events, pollMillis); err != nil || events[0].Revents&unix.POLLIN == 0 {
			continue
		}
		var n notification
		if ioctl(fd, unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&n)) != nil {
			continue // the call was interrupted, and comes again
		}
		waiting.Go(func() {
			d.wait(gone)
			v := verdict{id: n.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
			for retry := true; retry; { // any other failure says that the caller is gone
				retry = errors.Is(ioctl(fd, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&v)), unix.EINTR)
			}
		})
	}
}

// wait holds up one sync.
func (d *disk) wait(gone <-chan struct{}) {
	d.mu.Lock()
	delay, stalled := d.delay, d.stalled
	d.mu.Unlock()
	if stalled != nil {
		select {
		case <-stalled:
		case <-gone:
		}
	}
	sleep(delay, gone)
}

func ioctl(fd int, request uintptr, arg unsafe.Pointer) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), request, uintptr(arg)); errno != 0 {
		return errno
	}
	return nil
}

// DelaySyncs adds d to each sync of the member from now on, also after a restart. Only in a cluster with Config.Disks.
func (m *Member) DelaySyncs(d time.Duration) {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	m.disk.delay = d
}

// StallSyncs holds up all syncs of the member until resume is called. Only in a cluster with Config.Disks.
func (m *Member) StallSyncs() (resume func()) {
	d, stalled := m.disk, make(chan struct{})
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stalled = stalled
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.stalled = nil
		close(stalled)
	}
}
