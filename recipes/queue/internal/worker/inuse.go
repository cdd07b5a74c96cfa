package worker

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

// InUseError is what the handler of a pulling worker returns when the job's context has ended while the caller has the job.
// It becomes [ErrReturned] when the caller has finished, or has had the session's stop time.
type InUseError struct {
	// Since is when the context ended.
	Since time.Time
	// Finished is closed when the caller gives the job up.
	Finished <-chan struct{}
	// IsCanceled is set for a job that has no next holder.
	IsCanceled bool
}

// Error returns the text of [ErrReturned].
func (*InUseError) Error() string { return ErrReturned.Error() }

// Unwrap returns [ErrReturned].
func (*InUseError) Unwrap() error { return ErrReturned }

// lateDeliveries are those of a lost session that their callers still have after the stop time. The client keeps the lease
// for them, so their member's keys must stay too.
type lateDeliveries struct {
	pending sync.WaitGroup
}

// add calls release when finished is closed, unless the client gives up the lease first. The session logs that case.
func (l *lateDeliveries) add(session *client.Session, finished <-chan struct{}, release func()) {
	l.pending.Add(1)
	err := session.Client().Go(func(context.Context) {
		defer l.pending.Done()
		select {
		case <-finished:
			release()
		case <-session.RenewalContext().Done():
		}
	})
	if err != nil { // the client is closed
		l.pending.Done()
	}
}

// ended returns a channel that is closed when all deliveries are finished, or the client has given up their lease. It must
// be called after the last add.
func (l *lateDeliveries) ended(session *client.Session) <-chan struct{} {
	ended := make(chan struct{})
	_ = session.Client().Go(func(context.Context) { // fails only after Close, which revokes the lease
		l.pending.Wait()
		close(ended)
	})
	return ended
}

// await reports whether the caller finishes within the stop time.
func (e *InUseError) await(stopTime time.Duration) bool {
	select {
	case <-e.Finished:
	case <-time.After(stopTime - time.Since(e.Since)):
	}
	select { // both may have happened
	case <-e.Finished:
		return true
	default:
		return false
	}
}

// deliver is the [callFunc] of pullMode. It holds the session, so that the client keeps the lease while the caller has
// the job.
//
// If the job's context ends before Ack, the handler returns an InUseError. deliver then waits for the caller for up to
// the session's stop time, which is a grace period. That wait is outside slot.Call, so that a delivery which is never
// finished does not count as a hanging call.
func (p *pullMode) deliver(ctx context.Context, slot *attempt.Slot, call attempt.Call) error {
	session := call.Session
	release, err := session.Hold()
	if err != nil {
		return slot.Call(ctx, call) // the session has ended, so Call returns the reason and does not call the handler
	}
	err = slot.Call(ctx, call)
	inUse, callerHasJob := errors.AsType[*InUseError](err)
	if !callerHasJob {
		release()
		return err
	}

	finished := inUse.await(session.StopTime())
	switch {
	case finished, inUse.IsCanceled && session.Err() == nil:
		release()
	case session.Err() == nil:
		// The stop time is over, and the job goes back to the queue.
		p.log.Warn(loglimit.OverrunWarning, "id", call.ID, "stop_time", session.StopTime())
		release()
	case errors.Is(session.Err(), client.ErrSessionExpired):
		// The client keeps the lease for up to another TTL, so that no other worker starts the job.
		p.late.add(session, inUse.Finished, release)
	default:
		// The lease is given up, as in Close. release is deliberately not called, so that the session logs the unfinished hold.
	}
	return err
}
