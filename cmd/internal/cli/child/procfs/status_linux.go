package procfs

import (
	"bytes"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// Runs reports whether a process has a thread that has not ended. kill(2) cannot tell, because it counts zombies.
func Runs(pid int) bool {
	status := statusOf(pid)
	isZombie := strings.HasPrefix(field(status, "State"), "Z") && field(status, "Threads") == "1"
	return len(status) > 0 && !isZombie
}

// Ignores reports whether a process ignores a signal.
func Ignores(pid int, s syscall.Signal) bool { return hasSignal(pid, "SigIgn", s) }

// IsPending reports whether a signal was sent to a process, and has not been handled.
func IsPending(pid int, s syscall.Signal) bool { return hasSignal(pid, "ShdPnd", s) }

// IsPendingForThread reports whether a signal was sent to one thread, which has not begun to handle it.
func IsPendingForThread(thread int, s syscall.Signal) bool { return hasSignal(thread, "SigPnd", s) }

func hasSignal(pid int, mask string, s syscall.Signal) bool {
	bits, _ := strconv.ParseUint(field(statusOf(pid), mask), 16, 64) // a missing mask is empty
	return bits&(1<<(s-1)) != 0
}

// statusOf returns proc_pid_status(5), or nil if the process does not exist or /proc cannot be used.
func statusOf(pid int) []byte {
	if _, err := Detect(); err != nil {
		return nil
	}
	status, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/status")
	return status
}

// field returns a value of a status, or "".
func field(status []byte, name string) string {
	_, rest, _ := bytes.Cut(status, []byte("\n"+name+":\t"))
	value, _, _ := bytes.Cut(rest, []byte("\n"))
	return string(value)
}
