package worker

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// lifetime has the contexts and the background tasks of a member. It is safe for concurrent use.
//
// Each of the three contexts stops more than the one before:
//
//	context    when it ends                       ended by
//	work       the member drains                  the end of Run's context, or Client.Close
//	handlers   the running jobs are interrupted   the drain timeout, Config.EndDrain, Client.Close, or abort
//	requests   the watches and requests stop      abort
//
// close ends all three.
type lifetime struct {
	work       context.Context
	cancelWork context.CancelFunc

	handlers       context.Context // the parent of each job's context
	cancelHandlers context.CancelCauseFunc

	requests       context.Context // may use the reserve of a full store
	cancelRequests context.CancelCauseFunc

	// tasks has the member's goroutines, except those of jobs. Each task returns when requests ends.
	tasks sync.WaitGroup
}

// newLifetime returns the lifetime of a member. ctx is the context of Run.
func newLifetime(ctx context.Context) *lifetime {
	l := &lifetime{}
	l.work, l.cancelWork = context.WithCancel(ctx)
	l.handlers, l.cancelHandlers = context.WithCancelCause(context.WithoutCancel(ctx))
	l.requests, l.cancelRequests = context.WithCancelCause(client.WithReserve(context.Background()))
	return l
}

// followSession ends the contexts when the session ends, until stop is called.
//
// A lost session aborts the member. Client.Close keeps the session's lease for a moment, so the member drains instead,
// with its handlers interrupted at once. The member thus gives its jobs back, and they count no crash.
func (l *lifetime) followSession(session *client.Session) (stop func()) {
	stopOnLoss := context.AfterFunc(session.LeaseContext(), func() {
		l.abort(session.Err())
	})
	stopOnClose := context.AfterFunc(session.Context(), func() {
		if lifecycle.Closing(session) {
			// The handlers come first, because the drain would give them another cause.
			l.cancelHandlers(fmt.Errorf("%w: %w", ErrClaimLost, session.Err()))
			l.cancelWork()
		}
	})
	return func() {
		stopOnClose()
		stopOnLoss()
	}
}

// interruptHandlers ends the contexts of the jobs that are still running at the end of a drain.
func (l *lifetime) interruptHandlers() {
	l.cancelHandlers(fmt.Errorf("worker is stopping: %w", retry.Why(l.work)))
}

// abort ends the member's handlers and requests, with a cause that matches both err and ErrClaimLost. It does nothing
// if err is nil.
func (l *lifetime) abort(err error) {
	if err == nil {
		return
	}
	if !errors.Is(err, ErrClaimLost) {
		err = fmt.Errorf("%w: %w", ErrClaimLost, err)
	}
	l.cancelHandlers(err)
	l.cancelRequests(err)
}

// aborted reports whether abort was called with an error.
func (l *lifetime) aborted() bool {
	return l.requests.Err() != nil
}

// close ends all contexts, and waits for the tasks.
func (l *lifetime) close() {
	l.cancelWork()
	l.abort(ErrClaimLost)
	l.tasks.Wait()
}
