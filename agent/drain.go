package agent

import (
	"context"
	"time"
)

// Shutdown drains the agent, and returns when it holds nothing. It refuses new holds and ends waits and subscriptions, but
// grants locks and follows jobs while the handler of a job or message may need that. A leader gets the time that it was
// last promised. Locks, jobs and messages last until their callers are done or ctx ends; then the callers are told, and the
// work goes back without counting an attempt. Enqueueing, publishing, getting and canceling keep working. A request with
// "Latchkey-Handler: false" gets no lock.
//
// The end of ctx breaks no promise. Shutdown waits for the receipt of a caller that was told or has disconnected, at most
// for the rest of its promise (up to 10 s) and the session's stop time. A process that exits earlier leaves the hold to its
// lease.
//
// Call it before [net/http.Server.Shutdown], which tells all holders at once and takes no more receipts.
// [net/http.Server.Close] closes no WebSocket, so Python and Node callers keep working until this call or Client.Close.
func (a *Agent) Shutdown(ctx context.Context) {
	a.mu.Lock()
	a.deadline, _ = ctx.Deadline()
	a.drain()
	a.mu.Unlock()
	defer context.AfterFunc(ctx, a.stop)()
	a.lasting.Wait()
	a.pools.close()
	a.topicFeeds.close()
	a.sessions.close()
}

func (a *Agent) drainDeadline() time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.deadline
}

// handlers counts the jobs and messages that callers hold. A drain grants locks only while there are any. Locks and
// leaderships do not count: they can last for the whole drain, and a lock that is granted then may end halfway.
// Agent.mu protects it.
type handlers struct {
	running int
	done    chan struct{} // closed when running falls to 0; nil before the first handler
}

// addHandler counts a handler as running until remove is called.
func (a *Agent) addHandler() (remove func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.handlers.running == 0 {
		a.handlers.done = make(chan struct{})
	}
	a.handlers.running++
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.handlers.running--
		if a.handlers.running == 0 {
			close(a.handlers.done)
		}
	}
}

// awaitHandlers returns when no handler runs, or ctx ends.
func (a *Agent) awaitHandlers(ctx context.Context) {
	a.mu.Lock()
	current := a.handlers
	a.mu.Unlock()
	if current.running == 0 {
		return
	}
	select {
	case <-current.done:
	case <-ctx.Done():
	}
}
