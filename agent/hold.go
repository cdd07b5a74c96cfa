package agent

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	// Lines are lineInterval apart, and closer, down to lineIntervalMin, when little time is left.
	lineInterval    = time.Second
	lineIntervalMin = 50 * time.Millisecond
	// promiseMax limits how long a hold outlasts a caller that has gone, apart from the stop time.
	promiseMax = 10 * time.Second
	// timeoutSlack is how far a promise reaches beyond a job's timeout. The clients give up 200 ms before a promise ends,
	// which must not shorten the timeout. It is part of the stop time for which the queue keeps the job.
	timeoutSlack = 250 * time.Millisecond
)

// The events of lines. The last line has any but eventHeld.
const (
	eventHeld      = "held"
	eventLost      = "lost"
	eventCompleted = "completed"
	eventFailed    = "failed"
	eventSnoozed   = "snoozed"
	eventReleased  = "released"
	eventSealed    = "sealed"
	eventLeft      = "left"
	eventUncertain = "uncertain"
)

// errGone is the end of a hold whose connection was closed by the caller, or has broken on the way.
var errGone = errors.New("the worker's connection closed before it completed or failed the work")

const jsonLines = "application/x-ndjson"

// line is one line of a hold's response.
type line struct {
	Event string `json:"event"`
	// ValidMS is how long the caller may go on without another line, and Until the same as Unix milliseconds.
	ValidMS  int64       `json:"valid_ms,omitempty"`
	Until    int64       `json:"until,omitempty"`
	Stopping string      `json:"stopping,omitempty"` // why the hold will end soon
	Paused   bool        `json:"paused,omitempty"`   // the next line comes only when the caller has read this one
	Cause    string      `json:"cause,omitempty"`
	Canceled bool        `json:"canceled,omitempty"` // the cause of the loss is that the job was canceled, replaced or buried
	Broken   bool        `json:"broken,omitempty"`   // the cause of the loss is that the barrier has broken
	Token    fence.Token `json:"token,omitempty"`
	Arrival  *arrival    `json:"arrival,omitempty"`
	Receipt  string      `json:"receipt,omitempty"`
	*item
}

// writeLine writes l after that many spaces.
func (r *response) writeLine(l line, padding int) error {
	text := encode(l)
	if padding > 0 {
		text = append(bytes.Repeat([]byte{' '}, padding), text...)
	}
	return r.stream(jsonLines, text)
}

// hold is something that a request holds.
type hold struct {
	first     line
	ctx       context.Context      // ends when it is lost
	remaining func() time.Duration // of its lease; nil for that of the session
	// stepDown is set for a leadership, which has no end of its own that a drain could wait for.
	stepDown <-chan *election.StepDown
	// job is nil unless the hold is a job, which alone can have progress, a result and a next job.
	job *heldJob
	// batch is nil unless the hold is a batch that is being filled.
	batch *heldBatch
	// ttl is 0 for a hold of the client's default session. Any other hold has its session from the start.
	ttl time.Duration
	// mayBlock is set for work whose caller cannot read while its handler blocks its runtime.
	mayBlock bool
	// keep gives the hold away with one call of finish, which has the caller's verdict, or else of abandon. The request may
	// have ended by then.
	finish  func(context.Context, verdict) error
	abandon func(ended error)

	// Set by keep:
	session   *client.Session
	received  bool // the caller may have begun to use it
	stopTime  time.Duration
	receipt   *receipt
	promised  time.Time // the latest time that any line has promised, since the caller may not have read the later ones
	stopping  error     // why the hold will end soon
	end       time.Time // when it will, if that is known
	successor string    // named by a step-down request
	reading   reading
	logged    bool // that the caller does not read
}

// endBy brings the end of a stopping hold forward to t, unless that is zero.
func (h *hold) endBy(t time.Time) {
	if !t.IsZero() && (h.end.IsZero() || t.Before(h.end)) {
		h.end = t
	}
}

// receiptDeadline returns when the hold is given away if its caller, which gets no more lines, sends no receipt.
func (h *hold) receiptDeadline() time.Time { return h.promised.Add(h.stopTime) }

// unreadLimit returns how long the hold outlasts its caller's last read or ping. A caller that has asked for a long TTL may
// be silent for that long.
func (h *hold) unreadLimit(mayBlock, hasTimeout bool) time.Duration {
	return max(unreadLimit(mayBlock, hasTimeout), h.ttl)
}

// validity returns how long a line may promise (guarantee "Promises"), and the error with which the hold would end
// then.
func (h *hold) validity(now time.Time) (time.Duration, error) {
	valid, expired := min(h.remaining(), promiseMax), client.ErrSessionExpired
	timeout, hasTimeout := h.ctx.Deadline()
	if left := timeout.Add(min(timeoutSlack, h.stopTime)).Sub(now); hasTimeout && left < valid {
		valid, expired = left, context.DeadlineExceeded
	}
	if left := h.unreadLimit(h.mayBlock && h.reading.began, hasTimeout) - now.Sub(h.reading.last); left < valid {
		valid, expired = left, errUnread
	}
	if left := h.end.Sub(now); !h.end.IsZero() && left < valid {
		valid, expired = left, h.stopping
	}
	return valid, expired
}

// keep writes the lines of a hold until it ends, and is the only place that gives one away outside a stream (guarantee "Stop
// time through the agent"). It returns an error only if it has written nothing.
func (a *Agent) keep(r *request, h *hold) error {
	leave, err := a.enter(h)
	if err != nil {
		return err
	}
	if h.remaining == nil {
		h.remaining = h.session.Remaining
	}
	h.first.Receipt = h.receipt.id

	ended := a.heartbeat(r, h)
	h.received = r.streaming
	gone := errors.Is(ended, errGone)
	told := r.streaming && !gone && !h.receipt.isDecided()
	if told {
		_ = r.writeLine(outcome{eventLost, ended}.line(), 0)
	}
	if told || r.disconnectedWhileHolding(h, ended) { // the caller may still be working
		a.lasting.Go(func() {
			defer leave()
			h.receipt.awaitVerdict(h.receiptDeadline())
			why := cmp.Or(h.stopping, ended)
			a.logOverrun(r, h, why)
			a.giveAway(h, why, told)
		})
		return nil
	}

	defer leave()
	o := a.giveAway(h, ended, told)
	if !r.streaming {
		return errUnavailable.errorf("%w", ended)
	}
	if !gone {
		_ = r.writeLine(o.line(), 0)
	}
	return nil
}

// keepOwn keeps a hold that is no delivery, on the request's stream or in its response.
func (a *Agent) keepOwn(r *request, h *hold) error {
	if r.call != nil {
		return r.call.keep(r, h)
	}
	return a.keep(r, h)
}

// disconnectedWhileHolding reports whether a hold's connection has ended without a release, after the caller may have
// received the grant. A write that failed may have arrived too.
func (r *request) disconnectedWhileHolding(h *hold, ended error) bool {
	return errors.Is(ended, errGone) && h.received && !r.releasesOnClose()
}

// overrunAdvice says how to keep a caller from running beside the next holder.
const overrunAdvice = "stop as soon as a hold is stopping or lost, or raise the agent's --ttl and --drain"

// logOverrun logs a caller that was to send its receipt, and has not within the stop time. One that has only disconnected or
// stopped reading is logged when its hold is abandoned. A canceled job has no next holder.
func (a *Agent) logOverrun(r *request, h *hold, why error) {
	hasGone := errors.Is(why, errGone) || errors.Is(why, errUnread)
	if r.releasesOnClose() || h.receipt.isDecided() || hasGone || errors.Is(why, queue.ErrCancelled) {
		return
	}
	a.log.With("name", r.name).Warn("a caller has not finished within its stop time, so the next holder can run beside it",
		"caller", r.caller.String(), "cause", why, "stop_time", h.stopTime, "advice", overrunAdvice)
}

// enter gives a hold its receipt and its session, whose lease Client.Close then keeps until leave is called. If the client
// has another session by now, the hold's has been lost and its context ends. After an error, the hold has been abandoned.
func (a *Agent) enter(h *hold) (leave func(), err error) {
	if h.ttl == 0 {
		h.session, err = a.client.Session(h.ctx)
	}
	var leaveSession func()
	if err == nil {
		leaveSession, err = h.session.Enter()
	}
	if err != nil {
		h.abandon(err)
		return nil, errUnavailable.errorf("%w", err)
	}
	h.stopTime = h.session.StopTime()
	h.receipt = a.receipts.open(h)
	done := a.sessions.use(h.ttl)
	return func() {
		leaveSession()
		done()
	}, nil
}

// giveAway stores the end of a hold, and closes its receipt. The verdict of a caller that was told of a loss does not count,
// because it may have stopped halfway.
func (a *Agent) giveAway(h *hold, ended error, told bool) outcome {
	o := outcome{eventLost, ended}
	if h.receipt.isDecided() && !told {
		o = a.storeVerdict(h)
	} else {
		h.abandon(ended)
	}
	a.receipts.close(h.receipt, o)
	return o
}

// storeVerdict stores the caller's verdict. A stopped agent gives that the time for which it would have waited for the receipt.
func (a *Agent) storeVerdict(h *hold) outcome {
	ctx, cancel := h.receipt.verdict.context(h)
	defer cancel()
	deadline := h.receiptDeadline()
	stop := context.AfterFunc(a.stopped, func() {
		backoff.Sleep(ctx, time.Until(deadline))
		cancel()
	})
	defer stop()
	return settled(h.receipt.verdict, h.finish(ctx, h.receipt.verdict))
}

// heartbeat writes lines until the receipt has a verdict, or else returns why the hold has ended.
func (a *Agent) heartbeat(r *request, h *hold) error {
	if h.first.item != nil {
		defer a.addHandler()()
	}
	timer := time.NewTimer(lineInterval)
	defer timer.Stop()
	h.reading.last = time.Now()
	for next, draining := h.first, a.draining.Done(); a.stopped.Err() == nil; next = (line{}) {
		if a.draining.Err() != nil {
			draining = nil
			h.stop(errStopping)
			h.endBy(a.drainDeadline())
		}
		interval, err := h.promise(r, next)
		if err != nil {
			return err
		}
		timer.Reset(interval)
		select {
		case <-timer.C:
		case <-h.ctx.Done():
		case <-r.Context().Done():
		case <-draining:
		case <-a.stopped.Done():
		case <-r.server.Done():
			return errStopping
		case <-h.receipt.decided:
			return nil
		case request := <-h.stepDown:
			h.successor = request.To
			h.stop(request)
		}
		h.reading.observe(a.backlog(r.Request))
		a.logBlocked(r, h)
	}
	return errStopping
}

// logBlocked logs once that a caller which may block does not read, because that caller cannot report it.
func (a *Agent) logBlocked(r *request, h *hold) {
	if !h.mayBlock || h.logged || time.Since(h.reading.last).Round(lineIntervalMin) < unreadMax {
		return
	}
	h.logged = true
	a.log.With("name", r.name, "keeps_work", h.reading.began).
		Warn("a worker is blocked or suspended", "id", h.first.ID, "unread_for", unreadMax)
}

// stop announces the end of a hold. A leader is promised no more time.
func (h *hold) stop(why error) {
	h.stopping = cmp.Or(h.stopping, why)
	if h.stepDown != nil {
		h.endBy(h.promised)
	}
}

// promise writes l as a line that says how long the hold is valid, and returns the time until the next. An error ends the hold.
func (h *hold) promise(r *request, l line) (time.Duration, error) {
	if r.Context().Err() != nil {
		return 0, disconnection(r.control.SetWriteDeadline(time.Now().Add(writeTimeout))) // it fails if this side has closed
	}
	now := time.Now()
	valid, expired := h.validity(now)
	if h.ctx.Err() != nil || valid < time.Millisecond {
		return 0, cause(h.ctx, expired)
	}
	if h.mayBlock && h.reading.unread > unreadLinesMax {
		return min(lineIntervalMin, valid), nil
	}
	until := now.Add(valid)
	if until.After(h.promised) {
		h.promised = until
	}
	l.Event = eventHeld
	l.ValidMS, l.Until = valid.Milliseconds(), until.UnixMilli()
	l.Paused = h.mayBlock && h.reading.unread == unreadLinesMax
	if h.stopping != nil {
		l.Stopping = h.stopping.Error()
	}
	padding := 0
	if h.reading.unknown && !h.mayBlock && !r.releasesOnClose() { // release=close also suits a short line buffer, or a terminal
		padding = paddingBytes
	}
	if err := r.writeLine(l, padding); err != nil {
		return 0, disconnection(err)
	}
	h.reading.wrote(r.sent)
	return min(lineInterval, max(valid/4, lineIntervalMin), valid), nil
}

// disconnection returns why a connection has ended, given the result of its last use. Only errGone can be the caller's own act.
func disconnection(err error) error {
	if failure, ok := errors.AsType[net.Error](err); ok && failure.Timeout() {
		return errUnread
	}
	if errors.Is(err, net.ErrClosed) { // by http.Server.Close
		return errStopping
	}
	return errGone
}
