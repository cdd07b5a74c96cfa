package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/child"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/forever"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	// gracePart limits the grace within a stop time to a third of the TTL.
	gracePart = 3
	// SIGKILL has a twentieth of the TTL to take effect, at most 250 ms.
	killPart = 20
	killMax  = 250 * time.Millisecond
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

// runLeased runs a command while held lasts, and kills it before the lease of the client's session can expire.
func runLeased(ctx, held context.Context, c *client.Client, stop stopTime, g *child.Command) (int, error) {
	session, err := c.Session(held)
	if err != nil {
		return cmdutil.ExitFailed, err
	}
	g.Lease = &sessionLease{session: session, grace: stop.grace}
	return g.Run(ctx, held)
}

// leaseSession is the part of a *client.Session that limits a command.
type leaseSession interface {
	Remaining() time.Duration
	Err() error
}

// sessionLease lasts for the grace beyond a session's local deadline. It ends at once with a session that is revoked.
type sessionLease struct {
	session leaseSession
	grace   time.Duration
	end     time.Time // as of the last call that found the session alive
}

// Remaining implements child.Lease.
func (l *sessionLease) Remaining() time.Duration {
	now := time.Now()
	if remaining := l.session.Remaining(); remaining > 0 {
		l.end = now.Add(remaining + l.grace)
	} else if !l.Expiring() {
		return 0
	}
	byWallClock := time.Until(l.end.Round(0)) // only that clock counts while the machine is suspended
	return max(0, min(time.Until(l.end), byWallClock))
}

// Expiring implements child.Lease.
func (l *sessionLease) Expiring() bool { return errors.Is(l.session.Err(), client.ErrSessionExpired) }

// handlerLease also ends one grace after a handler's context, because its job or message then goes to another worker.
type handlerLease struct {
	sessionLease
	handler  context.Context
	handover time.Time // zero until the end of handler is noticed
}

// Remaining implements child.Lease.
func (l *handlerLease) Remaining() time.Duration {
	if l.handler.Err() == nil || errors.Is(context.Cause(l.handler), queue.ErrCancelled) { // which no worker runs again
		return l.sessionLease.Remaining()
	}
	if l.handover.IsZero() {
		l.handover = time.Now().Add(l.grace)
	}
	return min(l.sessionLease.Remaining(), time.Until(l.handover))
}
