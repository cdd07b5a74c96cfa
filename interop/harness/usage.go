package harness

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// Usage is what a member's process has consumed.
type Usage struct {
	CPU      time.Duration // user and system time, over all incarnations of the member
	RSS      int64         // resident bytes now; 0 when the process has ended
	FileRSS  int64         // of those, pages of files: the program foremost, which processes share
	PeakRSS  int64         // the most resident bytes the current process ever had
	ReadOps  int64         // read system calls of the current process
	WriteOps int64         // write system calls of the current process
}

// ProcessCPU returns the CPU time of a process, with that of its ended threads, in the scheduler's own precision.
// The times in /proc/<pid>/stat are multiples of 10 ms, which is about what an idle member uses in a second.
func ProcessCPU(pid int) (time.Duration, error) {
	const schedulerClock = 2                 // the kernel's CPUCLOCK_SCHED
	clock := int32(^pid<<3 | schedulerClock) // as clock_getcpuclockid(3) computes it
	var used unix.Timespec
	if err := unix.ClockGettime(clock, &used); err != nil {
		return 0, err
	}
	return time.Duration(used.Nano()), nil
}

// TreeCPU returns the CPU time of a single-threaded process and its running children.
func TreeCPU(pid int) (time.Duration, error) {
	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
	if err != nil {
		return 0, err
	}
	total, err := ProcessCPU(pid)
	for field := range bytes.FieldsSeq(children) {
		child, _ := strconv.Atoi(string(field)) // the kernel writes numbers
		used, _ := ProcessCPU(child)            // zero if it has just ended
		total += used
	}
	return total, err
}

// processUsage reads the kernel's account of a running process.
func processUsage(pid int) (Usage, error) {
	cpu, err := ProcessCPU(pid)
	if err != nil {
		return Usage{}, fmt.Errorf("CPU time of process %d: %w", pid, err)
	}
	u := Usage{CPU: cpu}

	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return u, fmt.Errorf("usage of process %d: %w", pid, err)
	}
	u.RSS = labelled(status, "VmRSS:") << 10
	u.FileRSS = labelled(status, "RssFile:") << 10
	u.PeakRSS = labelled(status, "VmHWM:") << 10
	if io, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid)); err == nil {
		u.ReadOps = labelled(io, "syscr:")
		u.WriteOps = labelled(io, "syscw:")
	}
	return u, nil
}

// labelled returns the number after a label in a /proc file; 0 when absent.
func labelled(data []byte, label string) int64 {
	_, rest, found := bytes.Cut(data, []byte(label))
	if !found {
		return 0
	}
	line, _, _ := bytes.Cut(rest, []byte("\n"))
	fields := bytes.Fields(line)
	if len(fields) == 0 {
		return 0
	}
	n, err := strconv.ParseInt(string(fields[0]), 10, 64)
	if err != nil {
		return 0
	}
	return n
}
