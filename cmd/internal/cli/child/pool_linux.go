package child

import (
	"errors"
	"os"
	"os/exec"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/child/watchdog"
)

// watchdogProcess is this process's side of a watchdog.
type watchdogProcess struct {
	process *os.Process
	link    *watchdog.Link
	wait    func() error // reaps it, and may be called again
}

func startWatchdog() (*watchdogProcess, error) {
	program, err := ownProgram()
	if err != nil {
		return nil, err
	}
	link, theirs, err := watchdog.NewLink()
	if err != nil {
		return nil, err
	}
	defer theirs.Close()
	cmd := &exec.Cmd{
		Path:  program,
		Args:  []string{watchdog.Name},
		Env:   []string{"GOMAXPROCS=1"}, // saves threads and memory
		Stdin: theirs,
		// In a group of its own, it gets no signal that is meant for our job. In our session, its command can have the terminal.
		SysProcAttr: &syscall.SysProcAttr{Setpgid: true},
	}
	w, err := ownChildren.start(cmd, link)
	if err != nil {
		link.Close()
	}
	return w, err
}

// send fails if the watchdog has died. The receiver of its reports notices that too.
func (w *watchdogProcess) send(o watchdog.Order, streams ...int) error {
	_ = w.process.Signal(unix.SIGCONT) // another program may have suspended it
	return w.link.Send(o, streams...)
}

// end kills and reaps a watchdog that has no command. Its daemons keep running.
func (w *watchdogProcess) end() {
	_ = w.process.Kill() // it may be dead already
	_ = w.wait()         // reports the kill
	w.link.Close()
	ownChildren.forget(w)
}

// pool has the watchdogs that have no command. They are reused, because starting one costs more than a short job.
// The zero value is ready to use, and it is safe for concurrent use.
type pool struct {
	mu      sync.Mutex // protects what follows
	idle    []*watchdogProcess
	retired map[*watchdogProcess]bool // they take no command, and exit after their last daemon
	closed  bool
	waiters sync.WaitGroup // one for each retired watchdog
}

// start sends the order to start a command to an idle watchdog or a new one, and returns that watchdog.
func (p *pool) start(o watchdog.Order, streams []int) (*watchdogProcess, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, os.ErrClosed
	}
	for len(p.idle) > 0 {
		last := len(p.idle) - 1
		w := p.idle[last]
		p.idle = p.idle[:last]
		if w.send(o, streams...) == nil {
			return w, nil
		}
		w.end()
	}
	w, err := startWatchdog()
	if err != nil {
		return nil, errors.New("start the watchdog: " + err.Error()) // if wrapped, it would seem to be about the command
	}
	if w.send(o, streams...) != nil {
		w.link.Close() // so that the caller does not wait for a report
	}
	return w, nil
}

// put takes back a watchdog whose command is done.
func (p *pool) put(w *watchdogProcess, idle bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.closed:
		w.end()
	case idle:
		p.idle = append(p.idle, w)
	default:
		if p.retired == nil {
			p.retired = make(map[*watchdogProcess]bool)
		}
		p.retired[w] = true
		p.waiters.Go(func() { p.awaitExit(w) })
	}
}

func (p *pool) awaitExit(w *watchdogProcess) {
	_, _ = w.link.Receive() // no report follows Done, so this waits for the end of the link
	w.end()
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.retired, w)
}

// close ends the watchdogs, and any that is put back later.
func (p *pool) close() {
	p.mu.Lock()
	p.closed = true
	for _, w := range p.idle {
		w.end()
	}
	p.idle = nil
	for w := range p.retired {
		w.end()
	}
	p.mu.Unlock()
	p.waiters.Wait()
}
