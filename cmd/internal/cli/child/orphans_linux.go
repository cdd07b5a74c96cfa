package child

import (
	"os"
	"os/exec"
	"os/signal"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/child/procfs"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/child/watchdog"
)

// ownChildren is global, because all goroutines of a process share its children.
var ownChildren = children{watchdogs: make(map[int]*watchdogProcess)}

// children tells this process's watchdogs from its orphans. It adopts orphans when a watchdog dies, and as the first
// process of a container. It is safe for concurrent use.
type children struct {
	mu        sync.Mutex // protects what follows; held while a child starts, so that it is not taken for an orphan
	owned     bool       // ReapOrphans was called
	watchdogs map[int]*watchdogProcess
	earlier   map[int]bool // the children from before the first watchdog, as after a script's exec; nil until then
}

// ReapOrphans declares that this process starts other processes only through this package. Until stop is called, every
// child that ends is reaped. Without this call, the processes of a command outlive a watchdog that is killed.
func ReapOrphans() (stop func()) {
	ownChildren.mu.Lock()
	ownChildren.owned = true
	ownChildren.mu.Unlock()
	ended := make(chan os.Signal, 1)
	signal.Notify(ended, unix.SIGCHLD)
	var reaper sync.WaitGroup
	reaper.Go(func() {
		ownChildren.reap()
		for range ended {
			ownChildren.reap()
		}
	})
	return func() {
		signal.Stop(ended)
		close(ended)
		reaper.Wait()
	}
}

// reap collects the children that have ended.
func (c *children) reap() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for pid := endedChild(); pid != 0; pid = endedChild() {
		if w, ok := c.watchdogs[pid]; ok {
			_ = w.wait() // keeps the result for the watchdog's user
		} else {
			_, _ = unix.Wait4(pid, nil, unix.WNOHANG, nil) // an orphan's status has no use
		}
		delete(c.watchdogs, pid)
		delete(c.earlier, pid)
	}
}

// childInfo is how siginfo_t begins for SIGCHLD. unix.Siginfo does not name these fields.
type childInfo struct {
	_   [3]int32
	_   [0]uintptr // aligns the union
	pid int32
}

// endedChild returns a child that has ended, or 0. It does not reap that child.
func endedChild() int {
	var info unix.Siginfo
	if unix.Waitid(unix.P_ALL, 0, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil) != nil {
		return 0
	}
	return int((*childInfo)(unsafe.Pointer(&info)).pid)
}

// start starts the process of a watchdog.
func (c *children) start(cmd *exec.Cmd, link *watchdog.Link) (*watchdogProcess, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.earlier == nil {
		c.earlier = make(map[int]bool)
		for _, pid := range processSource().Children() {
			c.earlier[pid] = true
		}
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	w := &watchdogProcess{process: cmd.Process, link: link, wait: sync.OnceValue(cmd.Wait)}
	c.watchdogs[w.process.Pid] = w
	return w, nil
}

// forget is for a watchdog that has been reaped.
func (c *children) forget(w *watchdogProcess) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.watchdogs[w.process.Pid] == w { // its id may have been reused
		delete(c.watchdogs, w.process.Pid)
	}
}

// killOrphans returns when all orphans are gone. Nothing shows which of them a dead watchdog has left.
func (c *children) killOrphans() {
	for c.signalOrphans(processSource()) {
		time.Sleep(pollEvery)
	}
}

// signalOrphans sends SIGKILL to the orphans and their descendants, and reports whether there was one.
func (c *children) signalOrphans(source procfs.Source) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	isKnown := func(pid int) bool { return c.watchdogs[pid] != nil || c.earlier[pid] }
	return c.owned && watchdog.KillChildren(source, isKnown)
}
