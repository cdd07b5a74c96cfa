package agent

import (
	"context"
	"time"
)

// Shutdown drains the agent, and returns when it holds nothing. It refuses new holds and ends waits and subscriptions, but
// grants locks as long as an earlier holder may need them to finish. A leader gets the time that it was last promised. Locks,
// jobs and messages last until their callers are done or ctx ends; then the callers are told, and the work goes back without
// counting an attempt. Enqueueing and publishing keep working.
//
// The end of ctx breaks no promise. Shutdown waits for a caller that was told until it sends its receipt, at most for the
// rest of its promise (up to 10 s) and the session's stop time. A process that exits earlier leaves the hold to its lease.
//
// Call it before [net/http.Server.Shutdown], which tells all holders at once and takes no more receipts.
func (a *Agent) Shutdown(ctx context.Context) {
	a.mu.Lock()
	a.deadline, _ = ctx.Deadline()
	a.drain()
	a.mu.Unlock()
	defer context.AfterFunc(ctx, a.stop)()
	a.lasting.Wait()
	a.pools.close()
}

func (a *Agent) drainDeadline() time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.deadline
}

// holders has the requests for whose callers a drain still grants locks. Agent.mu protects it.
type holders struct {
	requests map[*request]struct{}
	removed  chan struct{} // closed and replaced at each removal
}

// mayNeed reports whether a request for a lock may come from a holder. That lock's own holder does not ask for it.
func (hs *holders) mayNeed(lock string) bool {
	if lock == "" {
		return false
	}
	for r := range hs.requests {
		if r.lock != lock {
			return true
		}
	}
	return false
}

// addHolder counts r as a holder until remove is called. A lock that is granted during the drain does not count, or locks
// that overlap would prolong the drain without end.
func (a *Agent) addHolder(r *request) (remove func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if r.lock == "" || a.draining.Err() == nil {
		a.holders.requests[r] = struct{}{}
	}
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.holders.requests, r)
		close(a.holders.removed)
		a.holders.removed = make(chan struct{})
	}
}

// awaitUnneeded returns when no holder may need the lock, or ctx ends.
func (a *Agent) awaitUnneeded(ctx context.Context, lock string) {
	for {
		a.mu.Lock()
		needed := a.holders.mayNeed(lock)
		removed := a.holders.removed
		a.mu.Unlock()
		if !needed {
			return
		}
		select {
		case <-removed:
		case <-ctx.Done():
			return
		}
	}
}
