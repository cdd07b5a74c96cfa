package group

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
)

const (
	// probationTime is how long a member's first marked call keeps a message that has a crash from starting beside it.
	probationTime = 10 * time.Second
	// probeTimeout is how long a marked call without a handler timeout keeps any other waiting.
	probeTimeout = time.Minute
	// probesMax limits the marked calls that run at once.
	probesMax = 256
)

// probation decides which marked calls of a member run together. A message that has a crash starts alone, and is cleared
// when it has run for a while, so that long calls do not run one at a time. Each call that is cleared and still runs
// shortens the wait of the next. A call whose crash would bury its message runs alone to its end.
type probation struct {
	running  *semaphore.Weighted
	starting *semaphore.Weighted // the calls that are not cleared
	trials   atomic.Int64        // calls that have started and not ended
}

func newProbation() *probation {
	return &probation{running: semaphore.NewWeighted(probesMax), starting: semaphore.NewWeighted(probesMax)}
}

// trial is the permission for one marked call.
type trial struct {
	probation    *probation
	leave, clear func()
	timers       []*time.Timer // nil until the call starts
}

// admit waits until a marked call may start. It returns nil if ctx ends first. Otherwise end must follow.
// It calls beforeWait each time that it has to wait.
func (p *probation) admit(ctx context.Context, crashed, fatal bool, beforeWait func()) *trial {
	t := &trial{probation: p, leave: acquirePermits(ctx, p.running, fatal, beforeWait)}
	if t.leave == nil {
		return nil
	}
	t.clear = acquirePermits(ctx, p.starting, crashed, beforeWait)
	if t.clear == nil {
		t.leave()
		return nil
	}
	return t
}

// start records that the call has a slot. timeout is that of its handler.
func (t *trial) start(timeout time.Duration) {
	wait := probationTime / time.Duration(t.probation.trials.Add(1))
	t.timers = []*time.Timer{time.AfterFunc(wait, t.clear), time.AfterFunc(max(probeTimeout, timeout), t.leave)}
}

func (t *trial) started() bool { return t.timers != nil }

func (t *trial) end() {
	if t.started() {
		t.probation.trials.Add(-1)
	}
	for _, timer := range t.timers {
		timer.Stop()
	}
	t.clear()
	t.leave()
}

// acquirePermits takes one permit, or all of them for a call that must be alone. Waiters are served in order, so such a
// call does not starve. It returns nil if ctx ends during the wait. release may be called more than once.
func acquirePermits(ctx context.Context, permits *semaphore.Weighted, alone bool, beforeWait func()) (release func()) {
	n := int64(1)
	if alone {
		n = probesMax
	}
	if !permits.TryAcquire(n) {
		beforeWait()
		if err := permits.Acquire(ctx, n); err != nil {
			return nil
		}
	}
	return sync.OnceFunc(func() { permits.Release(n) })
}
