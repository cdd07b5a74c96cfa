package agent

import (
	"context"
	"sync"
)

// spanRounds makes one read of a span for all callers that arrive during the previous read. So each caller gets a read
// that has begun after its call. It is safe for concurrent use.
type spanRounds struct {
	read  func() (*span, error)
	spawn func(func())

	mu        sync.Mutex // protects what follows
	next      *spanRound // has callers, and has not begun
	isRunning bool
}

type spanRound struct {
	done chan struct{} // closed when the rest is set
	span *span
	err  error
}

// get returns the cause if ctx ends first.
func (r *spanRounds) get(ctx context.Context) (*span, error) {
	round := r.join()
	select {
	case <-round.done:
		return round.span, round.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func (r *spanRounds) join() *spanRound {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.next == nil {
		r.next = &spanRound{done: make(chan struct{})}
	}
	if !r.isRunning {
		r.isRunning = true
		r.spawn(r.run)
	}
	return r.next
}

func (r *spanRounds) run() {
	for round := r.begin(); round != nil; round = r.begin() {
		round.span, round.err = r.read()
		close(round.done)
	}
}

// begin returns nil if no caller waits. run must then end.
func (r *spanRounds) begin() *spanRound {
	r.mu.Lock()
	defer r.mu.Unlock()
	round := r.next
	r.next = nil
	r.isRunning = round != nil
	return round
}
