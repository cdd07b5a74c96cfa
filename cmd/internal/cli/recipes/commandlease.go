package recipes

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/child"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/forever"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	// gracePart limits the grace within a stop time to a third of the TTL.
	gracePart = 3
	// SIGKILL has a twentieth of the TTL to take effect, at most 250 ms.
	killPart = 20
	killMax  = 250 * time.Millisecond
	// remainingPoll is how often a session's remaining time is read, which renewals and suspensions change.
	remainingPoll = 50 * time.Millisecond
)

// stopTime is the stop time of a session under which commands run.
//
//	context ends: SIGTERM       SIGKILL      the next holder can start
//	|---------- grace ----------|--- kill ---|
type stopTime struct{ grace, kill time.Duration }

// newStopTime returns the stop time for --ttl and --grace.
func newStopTime(ttl, grace time.Duration) stopTime {
	ttl = (forever.Cap(ttl) + time.Second - 1).Truncate(time.Second) // as the client rounds it
	return stopTime{grace: min(grace, ttl/gracePart), kill: min(killMax, ttl/killPart)}
}

// total returns the value for client.Config.SessionStopTime.
func (s stopTime) total() time.Duration { return s.grace + s.kill }

// checkLeasedCommands fails if no command can run under a lease on this host. It comes before the first request, so that
// such a host uses up no period or attempt, and breaks no barrier.
func checkLeasedCommands() error {
	if err := child.CheckSystem(); err != nil {
		return cmdutil.ExitCode{Code: cmdutil.ExitNotExecutable, Err: err}
	}
	return nil
}

// runLeased runs a command while held lasts, and kills it before the lease of its session can expire. After a loss by the
// local deadline, the client keeps that lease for the command.
func runLeased(ctx, held context.Context, c *client.Client, stop stopTime, g *child.Command) (int, error) {
	session, err := c.Session(held)
	if err != nil {
		return cmdutil.ExitFailed, err
	}
	leave, err := session.Enter()
	if err != nil {
		return cmdutil.ExitFailed, err
	}
	defer leave()
	g.Lease = &sessionLease{session: session, kill: stop.kill}
	return g.Run(ctx, held)
}

// runWithOwnGrace is runLeased for a session whose stop time is only stop.kill, so that it survives longer outages while no
// command runs. It stops the command when the session has only the grace left, and does not start it during that time.
func runWithOwnGrace(ctx, held context.Context, c *client.Client, stop stopTime, g *child.Command) (int, error) {
	session, err := c.Session(held)
	if err != nil {
		return cmdutil.ExitFailed, err
	}
	awaitRenewal := func() {
		for session.Remaining() <= stop.grace && held.Err() == nil {
			backoff.Sleep(held, remainingPoll)
		}
	}
	awaitRenewal()
	var watcher sync.WaitGroup
	defer watcher.Wait()
	working, cancel := context.WithCancelCause(held)
	defer cancel(nil)
	watcher.Go(func() {
		for session.Remaining() > stop.grace && working.Err() == nil {
			backoff.Sleep(working, min(remainingPoll, session.Remaining()-stop.grace))
		}
		if session.Err() == nil { // otherwise held ends with the reason
			cancel(child.ErrExpiring)
		}
	})
	code, err := runLeased(ctx, working, c, stop, g)
	if child.IsExpiry(err) {
		awaitRenewal() // so that Close can revoke the lease, which a restarted cluster would extend
	}
	return code, err
}

// leaseSession is the part of a *client.Session that limits a command.
type leaseSession interface {
	LeaseRemaining() time.Duration
	Err() error
}

// sessionLease ends so long before a session's lease that SIGKILL can take effect.
type sessionLease struct {
	session leaseSession
	kill    time.Duration
}

// Remaining implements child.Lease.
func (l *sessionLease) Remaining() time.Duration { return max(0, l.session.LeaseRemaining()-l.kill) }

// Expiring implements child.Lease.
func (l *sessionLease) Expiring() bool { return errors.Is(l.session.Err(), client.ErrSessionExpired) }

// handlerLease also ends one grace after a handler's context, if its job or message then goes to another worker.
type handlerLease struct {
	sessionLease
	grace    time.Duration
	handler  context.Context
	handover time.Time // zero until handsOver is noticed
}

// Remaining implements child.Lease.
func (l *handlerLease) Remaining() time.Duration {
	if l.handover.IsZero() {
		if !l.handsOver() {
			return l.sessionLease.Remaining()
		}
		l.handover = time.Now().Add(l.grace)
	}
	return min(l.sessionLease.Remaining(), time.Until(l.handover))
}

// handsOver reports whether the work goes to another worker after the stop time. No worker runs a canceled job again, and
// that of an expiring session stays with the lease.
func (l *handlerLease) handsOver() bool {
	return l.handler.Err() != nil && !errors.Is(context.Cause(l.handler), queue.ErrCancelled) && !l.Expiring()
}
