package agent

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

const (
	// Lines are lineInterval apart, and closer, down to lineIntervalMin, when little time is left.
	lineInterval    = time.Second
	lineIntervalMin = 50 * time.Millisecond
	// promiseMax keeps a promise from outlasting a write that times out, after which the hold is released.
	promiseMax = writeTimeout
)

// The events of lines. The last line has any but eventHeld.
const (
	eventHeld      = "held"
	eventLost      = "lost"
	eventCompleted = "completed"
	eventFailed    = "failed"
	eventReleased  = "released"
	eventUncertain = "uncertain"
)

// errGone is the end of a hold whose caller has closed the connection or let its buffers fill.
var errGone = errors.New("the worker's connection closed before it completed or failed the work")

// line is one line of a hold's response.
type line struct {
	Event string `json:"event"`
	// ValidMS is how long the caller may go on without another line, and Until the same as Unix milliseconds.
	ValidMS  int64       `json:"valid_ms,omitempty"`
	Until    int64       `json:"until,omitempty"`
	Stopping string      `json:"stopping,omitempty"` // why the hold will end soon
	Cause    string      `json:"cause,omitempty"`
	Token    fence.Token `json:"token,omitempty"`
	Receipt  string      `json:"receipt,omitempty"`
	*item
}

// writeLine writes l after that many spaces.
func (r *response) writeLine(l line, padding int) error {
	text := encode(l)
	if padding > 0 {
		text = append(bytes.Repeat([]byte{' '}, padding), text...)
	}
	return r.stream("application/x-ndjson", text)
}

// hold is something that a request holds.
type hold struct {
	first     line
	ctx       context.Context      // ends when it is lost
	remaining func() time.Duration // of its lease
	finished  <-chan struct{}      // closed when a second request has named its receipt
	// stepDown is set for a leadership, which has no end of its own that a drain could wait for.
	stepDown <-chan *election.StepDown

	// Set by keep:
	promised  time.Time // by the last line
	stopping  error     // why the hold will end soon
	end       time.Time // when it will, if that is known
	successor string    // named by a step-down request
	reading   reading
}

// endBy brings the end of a stopping hold forward to t, unless that is zero.
func (h *hold) endBy(t time.Time) {
	if !t.IsZero() && (h.end.IsZero() || t.Before(h.end)) {
		h.end = t
	}
}

// validity returns how long a line may promise (invariant 1), and the error with which the hold would end then.
func (h *hold) validity(now time.Time) (time.Duration, error) {
	valid, expired := min(h.remaining(), promiseMax), client.ErrSessionExpired
	if left := h.reading.last.Add(unreadMax).Sub(now); left < valid {
		valid, expired = left, errUnread
	}
	if left := h.end.Sub(now); !h.end.IsZero() && left < valid {
		valid, expired = left, h.stopping
	}
	return valid, expired
}

// keep writes the lines of a hold, and returns why it has ended: nil if it was finished, or errGone, or else the cause,
// which the caller has been sent if it had a first line. The hold must be released afterwards (invariant 2).
func (a *Agent) keep(r *request, h *hold) error {
	err := a.heartbeat(r, h)
	switch {
	case errors.Is(err, errGone) && r.streaming && r.explicit():
		return a.outlast(r, h)
	case err == nil, errors.Is(err, errGone):
	case r.streaming:
		_ = r.writeLine(line{Event: eventLost, Cause: err.Error()}, 0)
	default:
		return errUnavailable.errorf("%w", err)
	}
	return err
}

func (a *Agent) heartbeat(r *request, h *hold) error {
	timer := time.NewTimer(lineInterval)
	defer timer.Stop()
	h.reading.last = time.Now()
	for next, draining := h.first, a.draining.Done(); ; next = (line{}) {
		valid, err := h.promise(r, next)
		if err != nil {
			return err
		}
		timer.Reset(min(lineInterval, max(valid/4, lineIntervalMin), valid))
		select {
		case <-timer.C:
		case <-h.ctx.Done():
		case <-h.finished:
			return nil
		case <-r.Context().Done():
			return errGone
		case <-r.server.Done():
			return errStopping
		case <-a.stopped.Done():
			return errStopping
		case request := <-h.stepDown:
			h.stopping = request
			h.successor = request.To
			h.endBy(h.promised)
		case <-draining:
			draining = nil
			h.stopping = cmp.Or(h.stopping, errStopping)
			h.endBy(a.drainDeadline())
			if h.stepDown != nil {
				h.endBy(h.promised)
			}
		}
		h.reading.observe(a.backlog(r.Request))
	}
}

// promise writes l as a line that says how long the hold is valid, and returns that. An error ends the hold.
func (h *hold) promise(r *request, l line) (time.Duration, error) {
	now := time.Now()
	valid, expired := h.validity(now)
	if h.ctx.Err() != nil || valid < time.Millisecond {
		return 0, cause(h.ctx, expired)
	}
	if r.Context().Err() != nil {
		return 0, errGone
	}
	h.promised = now.Add(valid)
	l.Event = eventHeld
	l.ValidMS, l.Until = valid.Milliseconds(), h.promised.UnixMilli()
	if h.stopping != nil {
		l.Stopping = h.stopping.Error()
	}
	padding := 0
	if h.reading.unknown && r.explicit() { // other callers may have a short buffer for a line, or a terminal
		padding = paddingBytes
	}
	if r.writeLine(l, padding) != nil {
		return 0, errGone
	}
	return valid, nil
}

// outlast keeps a hold without a connection for the time that it was last promised. Its receipt can still finish it.
func (a *Agent) outlast(r *request, h *hold) error {
	timer := time.NewTimer(time.Until(h.promised))
	defer timer.Stop()
	select {
	case <-h.finished:
		return nil
	case <-timer.C:
	case <-h.ctx.Done():
	case <-r.server.Done():
	case <-a.stopped.Done():
	}
	return errGone
}

func (a *Agent) drainDeadline() time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.deadline
}

// keepExclusive keeps a lock or leadership, and then calls release, which continues in the background after an error.
// Any verdict releases it.
func (a *Agent) keepExclusive(r *request, h *hold, release func(context.Context) error) error {
	receipt := a.receipts.open()
	h.first.Receipt = receipt.id
	h.finished = receipt.decided
	ended := a.keep(r, h)
	requested := !receipt.decide(verdict{event: eventReleased})
	waiting, timeout := context.Background(), a.client.RequestTimeout()
	if requested { // the caller waits for the outcome
		waiting, timeout = a.stopped, settleTimeout
	}
	ctx, cancel := context.WithTimeout(waiting, timeout)
	defer cancel()
	o := settled(receipt.verdict, release(ctx))
	if !requested {
		o = outcome{eventLost, ended}
		a.logAbandoned(r, ended)
	}
	return a.conclude(r, receipt, o, ended)
}

// logAbandoned logs a lock or leadership that the agent has taken from its caller. The recipe sees an ordinary release.
func (a *Agent) logAbandoned(r *request, ended error) {
	if errors.Is(ended, errUnread) || errors.Is(ended, errGone) && r.streaming && r.explicit() {
		a.log.With("name", r.name).Warn("hold ended without a release: its caller has disconnected or stopped reading")
	}
}

// conclude closes the receipt of a hold that keep has left with ended, and returns the result of the request.
func (a *Agent) conclude(r *request, receipt *receipt, o outcome, ended error) error {
	a.receipts.close(receipt, o)
	if !r.streaming {
		return ended
	}
	if ended == nil {
		_ = r.writeLine(o.line(), 0)
	}
	return nil
}

func (a *Agent) lock(r *request) error {
	ctx, cancel := a.waiting(r)
	defer cancel()
	l := lock.New(a.client, r.name)
	acquire, trying := l.Acquire, ctx
	if r.immediate() {
		acquire = l.TryAcquire
		trying, cancel = context.WithTimeout(ctx, a.client.RequestTimeout())
		defer cancel()
	}
	if _, err := a.client.Session(trying); err != nil { // Acquire would wait for a cluster that is down
		return cause(ctx, err)
	}
	held, err := acquire(trying)
	if err != nil {
		return cause(ctx, err)
	}
	return a.keepExclusive(r, &hold{first: line{Token: held.Token()}, ctx: held.Context(), remaining: held.Remaining}, held.Release)
}

func (a *Agent) campaign(r *request) error {
	if r.immediate() {
		return errImmediate
	}
	ctx, cancel := a.waiting(r)
	defer cancel()
	if _, err := a.client.Session(ctx); err != nil { // Campaign would wait for a cluster that is down
		return cause(ctx, err)
	}
	l, err := election.New[[]byte](a.client, r.name).Campaign(ctx, r.body)
	if err != nil {
		return cause(ctx, err)
	}
	h := &hold{first: line{Token: l.Term()}, ctx: l.Context(), remaining: l.Remaining, stepDown: l.StepDownRequested()}
	return a.keepExclusive(r, h, func(ctx context.Context) error {
		if h.successor != "" {
			_ = l.HandOver(ctx, h.successor) // Resign has the same result, or resigns without a successor
		}
		return l.Resign(ctx)
	})
}
