package cmdutil

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"
)

// repeatWindow is the time within which stop signals are one request. timeout(1) sends its signal twice, and systemd can
// send SIGHUP right after SIGTERM.
const repeatWindow = time.Second

// deliveryTimeout bounds the wait for a signal to this process, which another thread may handle.
const deliveryTimeout = 5 * time.Second

// SignalBuffer is the capacity of a channel for signals. One that finds the channel full is dropped.
const SignalBuffer = 16

// Interrupted is the cause of a context that a signal ended.
type Interrupted struct{ Signal syscall.Signal }

func (i Interrupted) Error() string { return i.Signal.String() }

// Code is what shells report for a process that the signal killed.
func (i Interrupted) Code() int { return 128 + int(i.Signal) }

// SignalOf returns the signal that ended ctx, if one did.
func SignalOf(ctx context.Context) (i Interrupted, ok bool) {
	ok = errors.As(context.Cause(ctx), &i)
	return i, ok
}

// StopSignals returns the signals that end a command in order.
func StopSignals() []syscall.Signal {
	return []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT}
}

// Received is a signal that Signals delivers.
type Received struct {
	Signal syscall.Signal
	// Urgent marks a stop signal that is a new request: it came at least a second after the previous request.
	Urgent bool
}

// Signals decides what each signal means for one run of the program. The first rule that matches applies:
//
//  1. A stop signal that repeats within a second is ignored, except a SIGHUP that was taken, which asks for a reload.
//  2. A signal that was taken with Take goes to its channels.
//  3. Any other that is not a stop signal is ignored. So SIGPIPE kills nothing, and the write fails instead.
//  4. The first stop signal ends the context.
//  5. Later stop signals go to the channels of TakeLaterStops. Without any, an urgent one kills the process.
//
// It is safe for concurrent use. A nil *Signals receives no signals.
type Signals struct {
	ctx     context.Context
	cancel  context.CancelCauseFunc
	kill    func(syscall.Signal)
	arrived map[syscall.Signal]chan struct{} // by stop signal; closed when it first asks for a stop

	mu        sync.Mutex // protects what follows
	takers    []*taker
	counted   map[syscall.Signal]time.Time // when each stop signal last counted
	requested time.Time                    // of the first stop signal, or the last urgent one
}

// taker is a channel, and the signals that it gets.
type taker struct {
	to         chan<- Received
	signals    []syscall.Signal
	laterStops bool
}

func newSignals(parent context.Context, stops []syscall.Signal) *Signals {
	ctx, cancel := context.WithCancelCause(parent)
	s := &Signals{
		ctx:     ctx,
		cancel:  cancel,
		kill:    dieOf,
		arrived: make(map[syscall.Signal]chan struct{}),
		counted: make(map[syscall.Signal]time.Time),
	}
	for _, number := range stops {
		s.arrived[number] = make(chan struct{})
	}
	return s
}

// CatchSignals handles the signals of the process until release is called. The first of stops ends its Context.
func CatchSignals(parent context.Context, stops []syscall.Signal) (s *Signals, release func()) {
	s = newSignals(parent, stops)
	incoming := make(chan os.Signal, SignalBuffer)
	for _, number := range slices.Concat(stops, UserSignals()) {
		if number != syscall.SIGHUP || !signal.Ignored(number) { // under nohup it stays ignored, also for children
			signal.Notify(incoming, number)
		}
	}
	unread := make(chan os.Signal, 1) // its own channel, so that many failed writes displace no other signal
	signal.Notify(unread, syscall.SIGPIPE)
	var receiver sync.WaitGroup
	receiver.Go(func() {
		for received := range incoming {
			number, _ := received.(syscall.Signal)
			s.dispatch(number)
		}
	})
	return s, func() {
		s.cancel(context.Canceled)
		signal.Stop(unread)
		signal.Stop(incoming)
		close(incoming)
		receiver.Wait()
	}
}

// Context returns the context that the first stop signal ends.
func (s *Signals) Context() context.Context {
	if s == nil {
		return context.Background()
	}
	return s.ctx
}

func (s *Signals) dispatch(number syscall.Signal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	takes := func(t *taker) bool { return slices.Contains(t.signals, number) }
	_, stops := s.arrived[number]
	reloads := number == syscall.SIGHUP && slices.ContainsFunc(s.takers, takes)
	if stops && !reloads {
		if time.Since(s.counted[number]) < repeatWindow {
			return
		}
		s.counted[number] = time.Now()
	}
	taken := s.deliver(Received{Signal: number}, takes)
	if stops && !taken {
		s.requestStop(number)
	}
}

// requestStop acts on a stop signal that counts, and was not taken. The caller holds mu.
func (s *Signals) requestStop(number syscall.Signal) {
	select {
	case <-s.arrived[number]:
	default:
		defer close(s.arrived[number]) // after the context has ended
	}
	if s.requested.IsZero() {
		s.requested = time.Now()
		s.cancel(Interrupted{number})
		return
	}
	later := Received{Signal: number, Urgent: time.Since(s.requested) >= repeatWindow}
	taken := s.deliver(later, func(t *taker) bool { return t.laterStops })
	if !later.Urgent {
		return
	}
	s.requested = time.Now()
	if !taken {
		s.kill(number)
	}
}

// deliver sends r to the takers that want it, and reports whether there are any.
func (s *Signals) deliver(r Received, wants func(*taker) bool) (taken bool) {
	for _, t := range s.takers {
		if !wants(t) {
			continue
		}
		taken = true
		select {
		case t.to <- r:
		default:
		}
	}
	return taken
}

// interruptWasIgnored reports whether the process started with SIGINT ignored, as a script's background job does. It is
// read at the start, because signal.Notify makes signal.Ignored false.
var interruptWasIgnored = signal.Ignored(syscall.SIGINT)

// DieIfInterrupted ends the process with SIGINT instead of an exit code other than 0, if it has received that signal and
// is in the foreground of a terminal. A shell that gets Ctrl-C ends its script only if the program that it waits for
// dies of it.
//
// In the background it replaces only 130, which shells report either way: another latchkey may have passed Ctrl-C on.
func (s *Signals) DieIfInterrupted(code int) {
	if s == nil {
		return
	}
	select {
	case <-s.arrived[syscall.SIGINT]:
	default:
		return
	}
	interrupted := Interrupted{syscall.SIGINT}.Code()
	dies := code != ExitOK && inForeground() || code == interrupted && hasTerminal()
	if dies && canDieOf(syscall.SIGINT) {
		s.kill(syscall.SIGINT)
	}
}

// canDieOf reports whether a stop signal that is not caught ends the process, and prints nothing.
func canDieOf(number syscall.Signal) bool {
	switch {
	case os.Getpid() == 1: // the kernel spares the first process of a container
		return false
	case number == syscall.SIGINT:
		return !interruptWasIgnored
	default:
		return number != syscall.SIGQUIT // Go would print all goroutines
	}
}

// dieOf ends the process with the signal, or else with the code that shells report for it.
func dieOf(number syscall.Signal) {
	if canDieOf(number) {
		signal.Reset(number)
		if self, err := os.FindProcess(os.Getpid()); err == nil && self.Signal(number) == nil {
			<-time.After(deliveryTimeout)
		}
	}
	os.Exit(Interrupted{number}.Code())
}

// Take sends the signals to a channel until release is called. Meanwhile they stop nothing.
func (s *Signals) Take(to chan<- Received, signals ...syscall.Signal) (release func()) {
	return s.add(&taker{to: to, signals: signals})
}

// TakeLaterStops sends the stop signals after the first to a channel until release is called. Meanwhile they do not kill
// the process.
func (s *Signals) TakeLaterStops(to chan<- Received) (release func()) {
	return s.add(&taker{to: to, laterStops: true})
}

func (s *Signals) add(t *taker) (remove func()) {
	if s == nil {
		return func() {}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.takers = append(s.takers, t)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.takers = slices.DeleteFunc(s.takers, func(other *taker) bool { return other == t })
	}
}

// Stop ends the context as if number were the first stop signal.
func (s *Signals) Stop(number syscall.Signal) {
	if s != nil {
		s.cancel(Interrupted{number})
	}
}

// Stopping reports whether number is a stop signal that the process has received. It waits a second for it, because a
// signal to several processes reaches them one after the other.
func (s *Signals) Stopping(number syscall.Signal) bool {
	if s == nil || s.arrived[number] == nil {
		return false
	}
	select {
	case <-s.arrived[number]:
		return true
	case <-time.After(repeatWindow):
		return false
	}
}
