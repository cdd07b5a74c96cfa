package group

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
)

// probation admits a member's marked calls, which the cursor counts as crashes until they end. It keeps the call of a
// message that has crashed before apart from the other marked calls, so that another crash counts against the right
// message (rule crash-probation). It is safe for concurrent use.
type probation struct {
	running  *semaphore.Weighted // held until a call ends or reaches its limit
	starting *semaphore.Weighted // held while a call is on probation
	calls    atomic.Int64        // that have started and not ended
}

func newProbation() *probation {
	return &probation{
		running:  semaphore.NewWeighted(redelivery.MarkedCallsMax),
		starting: semaphore.NewWeighted(redelivery.MarkedCallsMax),
	}
}

// permit is the permission for one marked call. One goroutine uses it.
type permit struct {
	probation       *probation
	releaseRunning  func()
	releaseStarting func()
	timers          []*time.Timer // nil until the call starts
}

// admit waits until a marked call may start. It returns nil if ctx ends first. Otherwise end must follow.
// It calls beforeWait each time that it has to wait.
func (p *probation) admit(ctx context.Context, plan redelivery.Plan, beforeWait func()) *permit {
	releaseRunning := acquireTokens(ctx, p.running, plan.RunsAlone, beforeWait)
	if releaseRunning == nil {
		return nil
	}
	releaseStarting := acquireTokens(ctx, p.starting, plan.StartsAlone, beforeWait)
	if releaseStarting == nil {
		releaseRunning()
		return nil
	}
	return &permit{probation: p, releaseRunning: releaseRunning, releaseStarting: releaseStarting}
}

// start records that the call has a slot. timeout is that of its handler.
func (p *permit) start(timeout time.Duration) {
	calls := p.probation.calls.Add(1)
	p.timers = []*time.Timer{
		time.AfterFunc(redelivery.ProbationTime(int(calls)), p.releaseStarting),
		time.AfterFunc(redelivery.MarkedCallLimit(timeout), p.releaseRunning),
	}
}

func (p *permit) started() bool { return p.timers != nil }

func (p *permit) end() {
	if p.started() {
		p.probation.calls.Add(-1)
	}
	for _, timer := range p.timers {
		timer.Stop()
	}
	p.releaseStarting()
	p.releaseRunning()
}

// acquireTokens takes one token, or all of them for a call that must be alone. Waiters are served in order, so such a
// call does not starve. It returns nil if ctx ends during the wait. release may be called more than once.
func acquireTokens(ctx context.Context, tokens *semaphore.Weighted, alone bool, beforeWait func()) (release func()) {
	n := int64(1)
	if alone {
		n = redelivery.MarkedCallsMax
	}
	if !tokens.TryAcquire(n) {
		beforeWait()
		if err := tokens.Acquire(ctx, n); err != nil {
			return nil
		}
	}
	return sync.OnceFunc(func() { tokens.Release(n) })
}
