package agent

import (
	"context"
	"sync"
)

const (
	// claimTurns limits the locks and leaderships that the agent is acquiring at once, without those that wait for another
	// contender. As many can be released at once. A larger burst would delay the renewals of the agent's session.
	claimTurns = 256
	// orderTurns limits the brief orders of one class that a stream serves at once, until their responses are sent.
	orderTurns = 64
)

// turns admits as many users at once as its capacity. The others wait, in their order of arrival.
type turns chan struct{}

// take waits for a turn, which give ends. It returns the cause if ctx ends first.
func (t turns) take(ctx context.Context) error {
	select {
	case t <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (t turns) give() { <-t }

// acquisitionTurn waits for the turn to acquire a lock or leadership. end may be called repeatedly.
func (a *Agent) acquisitionTurn(r *request) (end func(), err error) {
	ctx, cancel := context.WithTimeoutCause(r.Context(), a.client.RequestTimeout(), errNoTurn)
	defer cancel()
	if err := a.acquiring.take(ctx); err != nil {
		return nil, err
	}
	return sync.OnceFunc(a.acquiring.give), nil
}

var errNoTurn = errBusy.errorf("the cluster has not yet served the %d earlier requests for locks and leaderships", claimTurns)
