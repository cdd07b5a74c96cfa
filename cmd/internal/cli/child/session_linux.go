package child

import (
	"cmp"
	"os"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// session is the Unix session of a command. A search of the session finds groups that are not below the first process,
// but it visits every process of the machine. So it is made only for a stop, and after the first process has ended.
type session struct {
	ID int
	// Exclusive says that every process in it, except latchkey, belongs to the command.
	Exclusive bool
	// Latchkey is the id of latchkey's process group.
	Latchkey int
}

// ownSession returns the session of a command whose first process leads it.
func ownSession(first int) *session {
	return &session{ID: first, Exclusive: true, Latchkey: unix.Getpgrp()}
}

// latchkeySession returns the session of a command that is about to start in that of this process. No process can join
// a session, so the command has it to itself if this process is alone in it, as under systemd.
func latchkeySession() *session {
	id, _ := unix.Getsid(0) // cannot fail for the caller
	s := &session{ID: id, Latchkey: unix.Getpgrp()}
	if id == os.Getpid() {
		isOther := func(m member) bool { return m.pid != id }
		s.Exclusive = !slices.ContainsFunc(s.members(), isOther)
	}
	return s
}

// member is a process of a session.
type member struct {
	pid, parent, group int
	started            int64
}

// members returns the session's processes that have not ended, each after its parent. A container may have thousands of zombies.
func (s *session) members() (members []member) {
	const parent, group, started = 1, 2, 19
	for pid := range allProcesses() {
		if its, err := unix.Getsid(pid); err != nil || its != s.ID {
			continue
		}
		if fields := statOf(pid); len(fields) > started && statRuns(fields) {
			m := member{pid: pid}
			m.parent, _ = strconv.Atoi(string(fields[parent])) // the kernel writes numbers
			m.group, _ = strconv.Atoi(string(fields[group]))
			m.started, _ = strconv.ParseInt(string(fields[started]), 10, 64)
			members = append(members, m)
		}
	}
	slices.SortFunc(members, func(a, b member) int { return cmp.Or(cmp.Compare(a.started, b.started), cmp.Compare(a.pid, b.pid)) })
	return members
}

// unknownGroups returns the command's groups that c does not list, each after that of its parent. In a session that the
// command shares, a group belongs to the command only while its parent is in one of the command's groups.
func (c commandGroups) unknownGroups() (found []group) {
	if c.Session == nil {
		return nil
	}
	groups := map[int]bool{c.Own: true}
	for _, g := range c.Subgroups {
		if g.ownsID() {
			groups[int(g.Key.ID)] = true
		}
	}
	processes := make(map[int]bool)
	for _, m := range c.Session.members() {
		if !groups[m.group] && (c.Session.Exclusive || processes[m.parent]) {
			if g, ok := c.Session.groupOf(m.pid, m.group); ok && g.signal(0) {
				groups[m.group] = true
				found = append(found, g)
			}
		}
		processes[m.pid] = groups[m.group]
	}
	return found
}

// groupOf returns the group of a command's process, if that member leads the group or the leader has ended, as in a
// pipeline. It never returns latchkey's group, whose id is 0 if the leader is in another PID namespace.
func (s *session) groupOf(member, id int) (g group, ok bool) {
	if id == 0 || id == s.Latchkey {
		return group{}, false
	}
	g.Seen = ticksNow()
	g.Key = groupKey{ID: int64(id), Started: startTime(id)}
	its, _ := unix.Getsid(member) // setsid may have made it a leader since the caller's check
	return g, its == s.ID && (member == id || !runs(id))
}
