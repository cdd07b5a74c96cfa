package child

import (
	"bytes"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// searchPause is the time between two searches for subgroups, for each thread that a search visits. A large command
// thus costs no more CPU time than a script.
const searchPause = 10 * time.Millisecond

// clockTick is the unit of a process's start time.
const clockTick = 10 * time.Millisecond

// suspendRoundsMax limits the searches before a kill. Only processes that cannot be suspended need more than a few.
const suspendRoundsMax = 20

// commandGroups are the process groups of a command.
type commandGroups struct {
	// Own is the id of the first process's group. It cannot be reused until that process is reaped.
	Own int
	// Subgroups has each group after that of its parent.
	Subgroups []group
	// Session is where further groups are found. It is nil if those are left running.
	Session *session
}

// kill suspends all groups, and then kills them. A script that saw its child or the writer of its input end would run its
// next line, which could start an unknown group, or exit with 0.
//
// Parents are suspended first, because a shell with job control continues when its child is suspended. They are killed
// last, because the kernel resumes a group that becomes orphaned.
func (c commandGroups) kill() {
	if len(c.Subgroups) > 0 || c.Session != nil {
		c = c.suspend()
	}
	for _, g := range slices.Backward(c.Subgroups) {
		g.signal(unix.SIGKILL)
	}
	_ = unix.Kill(-c.Own, unix.SIGKILL) // fails as process.signal does
}

// suspend sends SIGSTOP to the groups, and to further ones until it finds none. It returns them all.
func (c commandGroups) suspend() commandGroups {
	_ = unix.Kill(-c.Own, unix.SIGSTOP) // fails as process.signal does
	for _, g := range c.Subgroups {
		g.signal(unix.SIGSTOP)
	}
	for range suspendRoundsMax {
		found := c.unknownGroups()
		if len(found) == 0 {
			break
		}
		for _, g := range found {
			g.signal(unix.SIGSTOP)
		}
		c.Subgroups = slices.Concat(c.Subgroups, found)
	}
	return c
}

// groupKey identifies a process group.
type groupKey struct {
	ID int64
	// Started is the start time of its leader, or 0 if that had ended when the group was found.
	Started int64
}

// group is a subgroup of a command.
type group struct {
	Key groupKey
	// Seen is the last time, in clock ticks, at which the group is known to have existed.
	Seen int64

	term termState // unknown to the watchdog
}

// termState says whether a subgroup gets SIGTERM when the command's own group is empty.
type termState int

const (
	termDue termState = iota
	termSent
	// termNotDue is for a group that may have begun after the last stop signal. It is likely to be the command's cleanup.
	termNotDue
)

// signal sends s to the group, unless its id may now belong to another one. It reports whether that succeeded.
func (g group) signal(s syscall.Signal) bool {
	return g.ownsID() && unix.Kill(-int(g.Key.ID), s) == nil
}

// ownsID reports whether the group's id has not been reused, as it can be while latchkey is suspended. A group without
// a leader needs a process that had started when it was last seen.
func (g group) ownsID() bool {
	id := int(g.Key.ID)
	if started := startTime(id); started != 0 {
		return started == g.Key.Started
	}
	return groupHas(id, func(pid int) bool {
		started := startTime(pid)
		return started != 0 && started <= g.Seen
	})
}

func ticksNow() int64 { return int64(bootTime() / clockTick) }

// subgroups are the process groups that a command's processes have created in its session, as timeout(1) and shells
// with job control do. Unless the session is exclusive, they must be found while their parents run: an orphan does not
// show where it came from.
//
// It belongs to the goroutine of Command.Run.
type subgroups struct {
	first    int      // the command's first process
	session  *session // nil once no further groups are looked for
	groups   []group
	searchAt time.Time
}

// all returns the command's groups, in a value that later searches do not change.
func (s *subgroups) all() commandGroups {
	return commandGroups{Own: s.first, Subgroups: slices.Clone(s.groups), Session: s.session}
}

// search adds the groups below the first process, and drops those that have ended.
func (s *subgroups) search() {
	s.dropEnded()
	if s.session == nil {
		return
	}
	visited := 0
	for pending := []int{s.first}; len(pending) > 0; pending = pending[1:] {
		pid := pending[0]
		if its, _ := unix.Getsid(pid); its != s.session.ID { // a daemon
			continue
		}
		if id, err := unix.Getpgid(pid); err == nil && id != s.first && !s.has(id) {
			if g, ok := s.session.groupOf(pid, id); ok {
				s.groups = append(s.groups, g)
			}
		}
		children, threads := childrenOf(pid)
		pending = append(pending, children...)
		visited += threads
	}
	s.searchAt = time.Now().Add(time.Duration(visited) * searchPause)
}

func (s *subgroups) has(id int) bool {
	return slices.ContainsFunc(s.groups, func(g group) bool { return g.Key.ID == int64(id) })
}

// searchSession adds the groups that are not below the first process. They get no SIGTERM before the next stopAll.
func (s *subgroups) searchSession() {
	for _, g := range s.all().unknownGroups() {
		g.term = termNotDue
		s.groups = append(s.groups, g)
	}
}

// stopAll makes SIGTERM due for every group that exists now.
func (s *subgroups) stopAll() {
	s.searchSession()
	for i, g := range s.groups {
		if g.term == termNotDue {
			s.groups[i].term = termDue
		}
	}
}

func (s *subgroups) dropEnded() {
	now := ticksNow()
	var left []group
	for _, g := range s.groups {
		if g.signal(0) {
			g.Seen = now
			left = append(left, g)
		}
	}
	s.groups = left
}

func (s *subgroups) searchDue() bool { return !time.Now().Before(s.searchAt) }

// terminate sends SIGTERM to the groups for which it is due, once to each.
func (s *subgroups) terminate() {
	var due []group
	for i, g := range s.groups {
		if g.term == termDue {
			s.groups[i].term = termSent
			due = append(due, g)
		}
	}
	for _, signal := range []syscall.Signal{unix.SIGTERM, unix.SIGCONT} {
		for _, g := range due {
			g.signal(signal)
		}
	}
}

// run reports whether one of the groups has a process that has not ended.
func (s *subgroups) run() bool {
	if len(s.groups) == 0 {
		return false
	}
	for pid := range allProcesses() {
		if id, err := unix.Getpgid(pid); err == nil && s.has(id) && runs(pid) {
			return true
		}
	}
	return false
}

// release leaves the groups running.
func (s *subgroups) release() { s.groups = nil }

// childrenOf returns the children of a process, and the number of its threads. One that has ended has neither.
func childrenOf(pid int) (children []int, threads int) {
	dir := "/proc/" + strconv.Itoa(pid) + "/task/"
	tasks, _ := os.ReadDir(dir)
	for _, task := range tasks {
		list, _ := os.ReadFile(dir + task.Name() + "/children")
		for field := range bytes.FieldsSeq(list) {
			if child, err := strconv.Atoi(string(field)); err == nil {
				children = append(children, child)
			}
		}
	}
	return children, len(tasks)
}

// startTime returns when a process started, in clock ticks since the boot, or 0 if it does not exist.
func startTime(pid int) int64 {
	const started = 19
	fields := statOf(pid)
	if len(fields) <= started {
		return 0
	}
	ticks, _ := strconv.ParseInt(string(fields[started]), 10, 64)
	return ticks
}
