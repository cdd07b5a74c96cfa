package worker

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// InUseError is what the handler of a pulling worker returns when the job's context has ended while the caller has the job.
// It becomes [ErrReturned] when the caller has finished, or has had the session's stop time.
type InUseError struct {
	// Since is when the context ended.
	Since time.Time
	// Finished is closed when the caller gives the job up.
	Finished <-chan struct{}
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
