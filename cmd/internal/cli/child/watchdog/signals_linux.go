package watchdog

import (
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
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

// awaitHandlers returns when the signal handlers that other threads are running have ended: a thread can make the call
// below only after that. In a build with cgo, the call fails and nothing is awaited.
func awaitHandlers() { _, _, _ = syscall.AllThreadsSyscall(unix.SYS_GETPID, 0, 0, 0) }
