package agent

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// outcomesMax is how many outcomes are remembered at least, and half as many as at most.
const outcomesMax = 1 << 15

// outcome is how a hold has ended.
type outcome struct {
	event string
	err   error // of eventLost and eventUncertain
}

// settled returns the outcome of a verdict whose write has returned err.
func settled(v verdict, err error) outcome {
	switch {
	case errors.Is(err, client.ErrUncertain):
		return outcome{eventUncertain, err}
	case err != nil:
		return outcome{eventLost, err}
	}
	return outcome{event: v.event}
}

func (o outcome) line() line {
	l := line{Event: o.event, Canceled: errors.Is(o.err, queue.ErrCancelled), Broken: errors.Is(o.err, barrier.ErrBroken)}
	if o.err != nil {
		l.Cause = o.err.Error()
	}
	return l
}

// recipeError is the error of a verdict that its caller gets as the recipe has returned it, and not as a loss.
type recipeError struct{ error }

func (e *recipeError) Unwrap() error { return e.error }

// asRecipeError wraps an error unless it is nil.
func asRecipeError(err error) error {
	if err == nil {
		return nil
	}
	return &recipeError{written(err)}
}

// refusal returns the error for a request that needs another outcome, or a hold that has not ended.
func (o outcome) refusal() error {
	_, isRecipeError := errors.AsType[*recipeError](o.err)
	switch {
	case isRecipeError, errors.Is(o.err, barrier.ErrBroken):
		return o.err
	case o.event == eventUncertain:
		return errUncertain.errorf("%w; if it was not stored, a job or message is delivered again, and a lock is free when its lease ends", o.err)
	case errors.Is(o.err, errCompletionRefused):
		return errLost.errorf("%w", o.err)
	case o.event == eventLost:
		return errLost.errorf("the hold ended first: %w", o.err)
	}
	return errConflict.errorf("an earlier request has %s it", o.event)
}

// receipt connects the request that has a hold with those that finish it.
type receipt struct {
	id   string
	hold *hold // other requests may use only what is set before it is kept

	once    sync.Once
	decided chan struct{} // closed when verdict is set
	verdict verdict
	closed  chan struct{} // closed when outcome is set
	outcome outcome
}

// decide sets the verdict, unless there is one already.
func (r *receipt) decide(v verdict) {
	r.once.Do(func() {
		r.verdict = v
		close(r.decided)
	})
}

func (r *receipt) isDecided() bool {
	select {
	case <-r.decided:
		return true
	default:
		return false
	}
}

// checkHeld returns an error if the hold has a verdict or is lost.
func (r *receipt) checkHeld() error {
	if r.isDecided() {
		return outcome{event: r.verdict.event}.refusal()
	}
	if r.hold.ctx.Err() != nil {
		return outcome{eventLost, context.Cause(r.hold.ctx)}.refusal()
	}
	return nil
}

// awaitVerdict returns when the receipt is decided, or at the deadline.
func (r *receipt) awaitVerdict(deadline time.Time) {
	select {
	case <-r.decided:
	case <-time.After(time.Until(deadline)):
	}
}

// receipts has the open receipts, and the outcomes of the latest closed ones. The zero value is empty.
type receipts struct {
	mu            sync.Mutex
	held          map[string]*receipt
	recent, older map[string]outcome
}

func (rs *receipts) open(h *hold) *receipt {
	r := &receipt{id: rand.Text(), hold: h, decided: make(chan struct{}), closed: make(chan struct{})}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.held == nil {
		rs.held = make(map[string]*receipt)
	}
	rs.held[r.id] = r
	return r
}

func (rs *receipts) close(r *receipt, o outcome) {
	r.outcome = o
	close(r.closed)
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.recent == nil || len(rs.recent) == outcomesMax {
		rs.recent, rs.older = make(map[string]outcome), rs.recent
	}
	rs.recent[r.id] = o
	delete(rs.held, r.id)
}

// find returns an open receipt, or else nil and the outcome of a closed one.
func (rs *receipts) find(id string) (*receipt, outcome, error) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if r, ok := rs.held[id]; ok {
		return r, outcome{}, nil
	}
	if o, ok := rs.recent[id]; ok {
		return nil, o, nil
	}
	if o, ok := rs.older[id]; ok {
		return nil, o, nil
	}
	return nil, outcome{}, errReceipt.errorf("receipt %q is not from this agent, or the agent has restarted or forgotten it; this request "+
		"changed nothing, and unless an earlier one completed the work, it is delivered again", id)
}

// findHeld returns a receipt whose hold has not ended.
func (rs *receipts) findHeld(id string) (*receipt, error) {
	r, ended, err := rs.find(id)
	switch {
	case err != nil:
		return nil, err
	case r == nil:
		return nil, ended.refusal()
	}
	return r, r.checkHeld()
}

// findJob is findHeld for a request that needs a job. what says what only a job can do.
func (rs *receipts) findJob(id, what string) (*receipt, error) {
	r, err := rs.findHeld(id)
	if err == nil && r.hold.job == nil {
		return nil, errInvalid.errorf("receipt %q is not a job's; only a job %s", id, what)
	}
	return r, err
}

// finish decides a receipt unless that has been done, and waits for its outcome.
func (rs *receipts) finish(ctx context.Context, id string, v verdict) (outcome, error) {
	r, o, err := rs.find(id)
	if r == nil {
		return o, err
	}
	if err := v.checkFor(r.hold); err != nil {
		return o, fmt.Errorf("receipt %q: %w", id, err)
	}
	r.decide(v)
	select {
	case <-r.closed:
		return r.outcome, nil
	case <-ctx.Done():
		return o, errUncertain.errorf("%w", context.Cause(ctx))
	}
}
