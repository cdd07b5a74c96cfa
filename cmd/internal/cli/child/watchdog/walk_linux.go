package watchdog

import (
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/child/procfs"
)

// walksMax limits the walks of one visit. For a command that keeps forking, every walk finds new processes.
const walksMax = 4

// member is a process that a walk has found.
type member struct{ pid, group, session int }

// walker finds the descendants of this process.
type walker struct {
	source        procfs.Source
	spares        func(child int) bool // leaves out a child of this process, with all that is below it
	sparesNested  func(child int) bool // does the same for a child of another watchdog; may be nil
	latchkeyGroup int
}

// walk returns the processes, each after its parent.
func (w walker) walk() (members []member) {
	childrenOf := w.source.Lister()
	pending := slices.DeleteFunc(childrenOf(os.Getpid()), w.spares)
	for len(pending) > 0 {
		pid := pending[0]
		pending = pending[1:]
		group, groupErr := unix.Getpgid(pid)
		session, sessionErr := unix.Getsid(pid)
		if groupErr != nil || sessionErr != nil { // it has been reaped
			continue
		}
		members = append(members, member{pid, group, session})
		children := childrenOf(pid)
		if w.sparesNested != nil && procfs.HasName(pid, Name) {
			children = slices.DeleteFunc(children, w.sparesNested)
		}
		pending = append(pending, children...)
	}
	return members
}

// visit calls f for each process, and again if its group or session changes. It walks until it finds nothing new,
// because a walk misses a process that starts or loses its parent meanwhile, and because f may change what is spared.
func (w walker) visit(f func(member)) {
	seen := make(map[member]bool)
	for range walksMax {
		before := len(seen)
		for _, m := range w.walk() {
			if !seen[m] {
				seen[m] = true
				f(m)
			}
		}
		if len(seen) == before {
			return
		}
	}
}

// target returns the argument of kill(2) that reaches m. That is its group, which includes any child that m is forking,
// unless the group also has processes that are not the command's.
func (w walker) target(m member) int {
	if m.group <= 1 || m.group == w.latchkeyGroup || m.group == unix.Getpgrp() {
		return m.pid
	}
	return -m.group
}

// kill calls found for each process. It suspends them all, and then kills them: a script that saw its child or the
// writer of its input end would run its next line.
//
// Parents are suspended first, because a shell with job control continues when its child is suspended. They are killed
// last, because the kernel resumes a group that becomes orphaned.
func (w walker) kill(found func(member)) {
	var targets []int
	w.visit(func(m member) {
		found(m)
		if target := w.target(m); !slices.Contains(targets, target) {
			targets = append(targets, target)
			deliver(target, unix.SIGSTOP)
		}
	})
	for _, target := range slices.Backward(targets) {
		deliver(target, unix.SIGKILL)
	}
}

// KillChildren kills each child of this process that is not spared, with all its descendants, and reports whether there
// was one. It is for latchkey, which inherits the children of a watchdog that dies.
func KillChildren(source procfs.Source, spares func(child int) bool) (found bool) {
	w := walker{source: source, spares: spares}
	w.kill(func(member) { found = true })
	return found
}
