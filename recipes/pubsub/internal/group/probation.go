package group

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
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
	running  probeGate
	starting probeGate    // the calls that are not cleared
	trials   atomic.Int64 // calls that have started and not ended
}

func newProbation() *probation { return &probation{running: newProbeGate(), starting: newProbeGate()} }

// trial is the permission for one marked call.
type trial struct {
	probation    *probation
	leave, clear func()
	timers       []*time.Timer // nil until the call starts
}

// admit waits until a marked call may start. It returns nil if ctx ends first. Otherwise end must follow.
// It calls beforeWait each time that it has to wait.
func (p *probation) admit(ctx context.Context, crashed, fatal bool, beforeWait func()) *trial {
	t := &trial{probation: p, leave: p.running.enter(ctx, fatal, beforeWait)}
	if t.leave == nil {
		return nil
	}
	t.clear = p.starting.enter(ctx, crashed, beforeWait)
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

// probeGate is a read-write lock for marked calls, whose wait can be canceled.
type probeGate struct {
	turn   chan struct{} // capacity 1: held while tokens are taken
	tokens chan struct{} // a call that runs alone takes them all, and any other takes one
}

func newProbeGate() probeGate {
	return probeGate{turn: make(chan struct{}, 1), tokens: make(chan struct{}, probesMax)}
}

// enter waits for the gate. It returns nil if ctx ends first. leave may be called more than once.
func (g probeGate) enter(ctx context.Context, alone bool, beforeWait func()) (leave func()) {
	if !takeToken(ctx, g.turn, beforeWait) {
		return nil
	}
	defer func() { <-g.turn }()
	taken := 0
	leave = sync.OnceFunc(func() {
		for range taken {
			<-g.tokens
		}
	})
	for ; taken == 0 || alone && taken < probesMax; taken++ {
		if !takeToken(ctx, g.tokens, beforeWait) {
			leave()
			return nil
		}
	}
	return leave
}

// takeToken sends to a channel, and calls beforeWait if that is full. It returns false if ctx ends first.
func takeToken(ctx context.Context, tokens chan<- struct{}, beforeWait func()) bool {
	select {
	case tokens <- struct{}{}:
		return true
	default:
	}
	beforeWait()
	select {
	case tokens <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}
