package procfs

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
)

// Source says how the children of a process are found.
type Source int

const (
	// None finds no child. It is for a /proc that is missing, or has the ids of another PID namespace.
	None Source = iota
	// ChildrenFiles reads /proc/PID/task/TID/children.
	ChildrenFiles
	// ParentIDs reads the parent of every process. It is for kernels without CONFIG_PROC_CHILDREN.
	ParentIDs
)

// Detect returns the best Source for this process. With None, the error has the reason and the remedy.
func Detect() (Source, error) { return detected() }

var detected = sync.OnceValues(func() (Source, error) {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return None, fmt.Errorf("%w: mount /proc for latchkey's PID namespace, as with mount -t proc proc /proc", err)
	}
	self := strconv.Itoa(os.Getpid())
	// NSpid has one id for each namespace, from that of /proc down to ours. Not every kernel has that field.
	if field(status, "Pid") != self || len(strings.Fields(field(status, "NSpid"))) > 1 {
		return None, errors.New("/proc belongs to another PID namespace: mount a new one, as with unshare --mount-proc")
	}
	if _, err := os.Stat("/proc/self/task/" + self + "/children"); err == nil {
		return ChildrenFiles, nil
	}
	return ParentIDs, nil
})

// Lister returns a function that lists the children of a process, including zombies. That function may use a snapshot,
// so each walk of a tree needs a new one.
func (s Source) Lister() func(parent int) []int {
	if s == ChildrenFiles {
		return readChildrenFiles
	}
	var children map[int][]int
	if s == ParentIDs {
		children = scanParentIDs()
	}
	return func(parent int) []int { return children[parent] }
}

// Children returns the children of this process, including zombies.
func (s Source) Children() []int { return s.Lister()(os.Getpid()) }

// Threads returns the threads of a process, or nil if it does not exist or /proc cannot be used.
func Threads(pid int) (threads []int) {
	if _, err := Detect(); err != nil {
		return nil
	}
	tasks, _ := os.ReadDir("/proc/" + strconv.Itoa(pid) + "/task")
	for _, task := range tasks {
		if thread, err := strconv.Atoi(task.Name()); err == nil {
			threads = append(threads, thread)
		}
	}
	return threads
}

func readChildrenFiles(parent int) (children []int) {
	for _, thread := range Threads(parent) {
		list, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", parent, thread)) // a thread that has ended has no children
		for id := range bytes.FieldsSeq(list) {
			if child, err := strconv.Atoi(string(id)); err == nil {
				children = append(children, child)
			}
		}
	}
	return children
}

// scanParentIDs returns the children of every process.
func scanParentIDs() map[int][]int {
	children := make(map[int][]int)
	entries, _ := os.ReadDir("/proc") // Detect has read it
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		if parent, err := strconv.Atoi(field(statusOf(pid), "PPid")); err == nil {
			children[parent] = append(children[parent], pid)
		}
	}
	return children
}
