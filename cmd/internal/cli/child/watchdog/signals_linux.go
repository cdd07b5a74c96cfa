package watchdog

import (
	"os"
	"os/signal"
	"time"

	"golang.org/x/sys/unix"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/child/procfs"
)

// catch sends the signals to c, so that they do not end this process. If they were ignored, the command would inherit that.
// For the same reason, one that is ignored already stays so.
func catch(c chan<- os.Signal, signals ...os.Signal) {
	for _, s := range signals {
		if !signal.Ignored(s) {
			signal.Notify(c, s)
		}
	}
}

// ownStops receives the SIGTERM or SIGINT that a service manager sends to every process of a unit.
type ownStops struct {
	received chan os.Signal
}

func newOwnStops() *ownStops {
	s := new(ownStops)
	s.listen()
	return s
}

func (s *ownStops) listen() {
	s.received = make(chan os.Signal, 1)
	catch(s.received, unix.SIGTERM, unix.SIGINT)
}

// take reports whether a signal has arrived that was not read from received. It replaces that channel, because only
// signal.Stop waits for a signal that is on its way there.
func (s *ownStops) take() bool {
	awaitHandlers()
	old := s.received
	s.listen()
	signal.Stop(old)
	return len(old) > 0
}

// handlerWaitMax limits the wait for a thread that blocks all signals, as that of a preloaded C library may.
const handlerWaitMax = 5 * time.Second

// awaitHandlers returns when every SIGTERM or SIGINT that was sent before the call has been handled. It sends each thread
// a SIGCHLD, which is harmless here. A thread takes that signal only outside of a handler, because Go's handlers block all
// signals. The caller's thread is first, so that it takes any signal that no thread has taken yet.
//
// syscall.AllThreadsSyscall would do the same, but fails in a build with cgo.
func awaitHandlers() {
	deadline := time.Now().Add(handlerWaitMax)
	self := os.Getpid()
	_ = unix.Tgkill(self, unix.Gettid(), unix.SIGCHLD) // cannot fail for the caller
	for _, thread := range procfs.Threads(self) {
		_ = unix.Tgkill(self, thread, unix.SIGCHLD) // a thread that has ended runs no handler
		for procfs.IsPendingForThread(thread, unix.SIGCHLD) && time.Now().Before(deadline) {
			time.Sleep(time.Millisecond)
		}
	}
}
