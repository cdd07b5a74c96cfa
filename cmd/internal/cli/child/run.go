package child

import (
	"context"
	"slices"
	"syscall"
	"time"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// pollEvery is how often the lease is read, and the group is searched for processes that outlive the first one.
const pollEvery = 50 * time.Millisecond

// run is the state of one Command.Run, and belongs to its goroutine. A zero time means never.
type run struct {
	command *Command
	process *process
	signals chan cmdutil.Received

	deadline time.Time // the end of the lease, as the watchdog knows it
	termAt   time.Time // when the processes that outlive the first one get SIGTERM
	killAt   time.Time // the end of the grace; zero until SIGTERM was sent
	lost     error     // why the command may run no longer

	forwarded []syscall.Signal // each signal that was passed on, once
	repeated  syscall.Signal   // a stop signal but SIGHUP that came with the first, before that was passed on
	hurried   bool             // an urgent stop signal has stopped a Task
	leftovers bool             // processes that outlived the first one had to be stopped
}

// takeSignals has the signals for the command sent to this run until release is called.
func (r *run) takeSignals() (release func()) {
	r.signals = make(chan cmdutil.Received, cmdutil.SignalBuffer)
	releasePassed := r.command.Signals.Take(r.signals, r.command.Role.passed()...)
	releaseStops := r.command.Signals.TakeLaterStops(r.signals)
	return func() {
		releasePassed()
		releaseStops()
	}
}

// supervise returns when the command is gone.
func (r *run) supervise(ctx, held context.Context) {
	exited, interrupted, lost := r.process.exited, ctx.Done(), held.Done()
	if r.command.Role == Task {
		interrupted = nil
	}
	for {
		select {
		case <-exited:
			exited = nil
			stopped := r.lost != nil || slices.ContainsFunc(cmdutil.StopSignals(), r.got)
			if held.Done() == nil && !stopped {
				return
			}
			if !stopped {
				r.process.spareSubgroups()
			}
			if !r.got(syscall.SIGTERM) { // else the others are stopping, and like the first may take their time
				r.termAt = time.Now().Add(r.command.Grace)
			}
		case <-lost:
			lost = nil
			r.lose(context.Cause(held))
		case <-interrupted:
			interrupted = nil
			stop, signaled := cmdutil.SignalOf(ctx)
			if own := r.command.Signals.Context(); own.Err() == nil { // the caller has ended ctx, and the first signal is still to come
				ctx = own
				interrupted = own.Done()
			}
			if signaled { // after the check above, which would take a signal that follows this one for the same request
				r.forward(r.stopSignal(stop.Signal))
			}
		case s := <-r.signals:
			r.receive(ctx, s)
		case <-time.After(r.untilDue()):
		}
		if exited == nil && r.process.finish() {
			r.process.kill() // a process that was forked during the search
			return
		}
		r.enforce()
	}
}

// receive acts on a signal as the command's role says.
func (r *run) receive(ctx context.Context, s cmdutil.Received) {
	repeatsStop := !s.Urgent && slices.Contains(cmdutil.StopSignals(), s.Signal)
	switch {
	case r.command.Role == Attached && repeatsStop && ctx.Err() == nil:
		// It is part of the first request, which the command gets when ctx ends.
		if s.Signal != syscall.SIGHUP {
			r.repeated = s.Signal
		}
	case r.command.Role != Task:
		r.forward(s.Signal)
	case s.Urgent && r.hurried:
		r.killAt = time.Now()
	case s.Urgent:
		r.hurried = true
		r.lose(ErrHurried)
	}
}

// stopSignal returns the signal that stands for the first request. A SIGHUP that was sent after another stop signal can
// arrive before it, and would only make some commands reload.
func (r *run) stopSignal(first syscall.Signal) syscall.Signal {
	if first == syscall.SIGHUP && r.repeated != 0 {
		return r.repeated
	}
	return first
}

func (r *run) forward(s syscall.Signal) {
	if !r.got(s) {
		r.forwarded = append(r.forwarded, s)
	}
	if slices.Contains(cmdutil.UserSignals(), s) { // it would kill the helpers of the program that it is meant for
		r.process.forwardToFirst(s)
		return
	}
	r.process.forward(s)
}

// got reports whether s was passed on to the command.
func (r *run) got(s syscall.Signal) bool { return slices.Contains(r.forwarded, s) }

// enforce follows the lease, and sends the signals that are due.
func (r *run) enforce() {
	if !r.deadline.IsZero() && !passed(r.deadline) { // a deadline that has passed is final: the watchdog has acted on it
		r.deadline = r.command.deadline()
	}
	r.process.killAt(r.deadline)
	if passed(r.deadline) {
		r.lose(ErrExpiring)
	}
	if passed(r.termAt) && r.killAt.IsZero() {
		r.leftovers = true
		r.terminate()
	}
	if passed(r.killAt) || passed(r.deadline) {
		r.process.kill()
	}
}

// lose stops a command that may run no longer.
func (r *run) lose(cause error) {
	if r.lost == nil {
		r.lost = cause
		r.terminate()
	}
}

// terminate starts the grace, once.
func (r *run) terminate() {
	if r.killAt.IsZero() {
		r.killAt = time.Now().Add(r.command.Grace)
		r.process.terminate()
	}
}

// untilDue returns how long enforce has nothing to do.
func (r *run) untilDue() time.Duration {
	wait := pollEvery
	for _, t := range []time.Time{r.killAt, r.deadline} {
		if d := time.Until(t); d > 0 {
			wait = min(wait, d)
		}
	}
	return wait
}

func passed(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }
