package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// errWithdrawn ends a call whose caller no longer wants it.
var errWithdrawn = errors.New("the caller has withdrawn the request")

// grant is a hold on a stream.
type grant struct {
	call *call  // the hold's own, or the "work" of a delivery
	name string // of the recipe
	hold *hold
	lost chan struct{} // closed when loss is set

	// stream.mu protects these.
	n          int64     // 0 until the caller is told of the hold
	isStarted  bool      // the caller may have begun to use it
	hasVerdict bool      // from this stream
	refusal    error     // why that verdict was replaced by a failure
	limit      time.Time // no caller relies on the hold for longer, whatever later pongs say; zero for no limit
	loss       error
	promised   time.Time // until when the caller may rely on the hold, once loss is set
}

func (g *grant) isDelivery() bool { return g.hold.first.item != nil }

// silenceMax returns how long the hold outlasts its caller's last ping.
func (g *grant) silenceMax() time.Duration {
	if !g.isStarted {
		return unstartedMax
	}
	_, hasTimeout := g.hold.ctx.Deadline()
	return g.hold.unreadLimit(g.isDelivery(), hasTimeout)
}

// keep is [Agent.keep] for a stream, and the only place that gives one of its holds away (invariant 5). The caller is told
// of the hold only while ctx lasts. keep returns nil if the caller's verdict has taken effect.
func (s *stream) keep(ctx context.Context, r *request, h *hold) (*grant, error) {
	a := s.agent
	g := &grant{call: r.call, name: r.name, hold: h, lost: make(chan struct{})}
	leave, err := a.enter(h)
	if err != nil {
		return g, err
	}
	defer leave()
	if err := s.offer(ctx, g); err != nil {
		a.giveAway(h, err, false)
		return g, errUnavailable.errorf("%w", err)
	}
	ended := s.await(g)
	if ended != nil {
		ended = s.lose(g, ended)
	}
	told := ended != nil && !errors.Is(ended, errGone)
	if ended != nil { // the caller may still be working
		h.receipt.awaitVerdict(g.promised.Add(h.stopTime))
		ended = cmp.Or(h.stopping, ended)
		a.logOverrun(r, h, ended)
	}
	s.mu.Lock()
	h.received = g.isStarted
	h.promised = earliest(g.limit, s.pings.promised)
	s.mu.Unlock()
	h.reading.began = true
	o := a.giveAway(h, ended, told)
	if o.err != nil {
		return g, o.refusal()
	}
	return g, nil
}

// heldFields is the bulk of a delivery, or of a barrier's party.
type heldFields struct {
	Item    *item    `json:"item,omitempty"`
	Arrival *arrival `json:"arrival,omitempty"`
}

// offer tells the caller of a hold, or returns why it cannot.
func (s *stream) offer(ctx context.Context, g *grant) error {
	var payload bulk
	if fields := (heldFields{g.hold.first.item, g.hold.first.Arrival}); fields != (heldFields{}) {
		payload = encode(fields)
	}
	var refusal error
	err := s.out.withRoom(ctx, payload, func(rest bulk) { refusal = s.grant(ctx, g, rest) })
	return cmp.Or(err, refusal)
}

// grant puts the notice "held" after a promise that is true for the hold (invariants 1 and 3).
func (s *stream) grant(ctx context.Context, g *grant, payload bulk) error {
	h := g.hold
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case g.call.ctx.Err() != nil: // which ctx may learn only later
		return context.Cause(g.call.ctx)
	case h.ctx.Err() != nil || h.session.Err() != nil:
		return cause(h.ctx, client.ErrSessionExpired)
	case time.Since(s.pings.last) >= h.unreadLimit(false, false):
		return errUnread
	}
	if s.session != h.session {
		for _, older := range s.grants {
			s.loseLocked(older, client.ErrSessionExpired)
		}
		s.session = h.session
		s.promiseLocked(eventPromise)
	}
	held := notice{N: g.call.n, Event: eventHeld, Receipt: h.receipt.id, Token: h.first.Token}
	if g.isDelivery() {
		s.delivered--
		held.N = s.delivered
		held.Work = g.call.n
	}
	if timeout, ok := h.ctx.Deadline(); ok {
		h.endBy(timeout.Add(min(timeoutSlack, h.stopTime)))
		g.limit = h.end
		held.Ends = s.pings.millisecondsUntil(h.end)
	}
	g.n = held.N
	g.isStarted = !g.isDelivery()
	s.grants[g.n] = g
	s.out.put(held, payload)
	return nil
}

// await returns nil when the hold has a verdict, or else why it has ended.
func (s *stream) await(g *grant) error {
	a, h := s.agent, g.hold
	if g.isDelivery() {
		defer a.addHandler()()
	}
	var expiry <-chan time.Time
	for draining := a.draining.Done(); ; {
		select {
		case <-h.receipt.decided:
			return nil
		case <-g.lost:
			return g.loss
		case <-h.ctx.Done():
			return context.Cause(h.ctx)
		case <-expiry:
			return h.stopping
		case <-a.stopped.Done():
			return errStopping
		case <-s.server.Done():
			return errStopping
		case <-s.ctx.Done():
			return context.Cause(s.ctx)
		case <-draining:
			draining = nil
			expiry = s.announceEnd(g, errStopping, a.drainDeadline())
		case request := <-h.stepDown:
			h.successor = request.To
			expiry = s.announceEnd(g, request, time.Time{})
		}
	}
}

// announceEnd tells the caller that a hold will end soon, at the latest at a deadline unless that is zero. It returns a
// channel that fires at the end, or nil if the end is not known.
func (s *stream) announceEnd(g *grant, why error, deadline time.Time) <-chan time.Time {
	h := g.hold
	s.mu.Lock()
	defer s.mu.Unlock()
	h.promised = s.pings.promised
	h.endBy(deadline)
	h.stop(why)
	s.out.put(notice{N: g.n, Event: eventStopping, Cause: h.stopping.Error(), Ends: s.pings.millisecondsUntil(h.end)}, nil)
	if h.end.IsZero() {
		return nil
	}
	// A caller that has read a later pong has also read this notice.
	g.limit = earliest(g.limit, latest(h.promised, h.end))
	return time.After(time.Until(h.end))
}

// earliest returns the earlier of two times. A zero limit is none.
func earliest(limit, t time.Time) time.Time {
	if limit.IsZero() || t.Before(limit) {
		return t
	}
	return limit
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// lose reports the loss of a hold, and returns the first cause of it. It returns nil if a verdict has come first.
func (s *stream) lose(g *grant, why error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loseLocked(g, why)
	return g.loss
}

// loseLocked does nothing to a hold that has ended. Later pongs follow its notice, so they promise nothing about the hold.
func (s *stream) loseLocked(g *grant, why error) {
	if g.loss != nil || g.hold.receipt.isDecided() {
		return
	}
	g.loss = why
	g.promised = earliest(g.limit, s.pings.promised)
	close(g.lost)
	s.out.put(lossNotice(g.n, why), nil)
}

func lossNotice(n int64, why error) notice {
	l := outcome{eventLost, why}.line()
	return notice{N: n, Event: eventLost, Cause: l.Cause, Canceled: l.Canceled, Broken: l.Broken}
}

// start notes that the handler of a delivery begins.
func (s *stream) start(n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.grants[n]; g != nil {
		g.isStarted = true
	}
}

// decide passes the caller's verdict to a hold, or withdraws a call that has none.
func (s *stream) decide(o *order) {
	v, refusal := readVerdict(o)
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.grants[o.N]
	if g == nil {
		if c := s.calls[o.N]; c != nil {
			c.cancel(errWithdrawn)
		}
		return
	}
	if refusal == nil {
		refusal = v.checkFor(g.hold)
	}
	if refusal != nil {
		g.refusal = errLost.errorf("%w, so the attempt has failed: %w", errCompletionRefused, refusal)
		v = verdict{event: eventFailed, cause: g.refusal}
	}
	v.unsent = v.event == eventReleased && !g.isStarted
	g.hasVerdict = true
	g.hold.receipt.decide(v)
	if !g.isDelivery() {
		return
	}
	delete(s.grants, o.N)
	g.call.slots.add(1)
	if g.loss != nil && v.event == eventCompleted { // the caller has not read of the loss in time
		s.reportVerdict(g, outcome{eventLost, g.loss}.refusal())
	}
}

// reportVerdict tells the caller, and the log, why the verdict on a delivery has not taken effect.
func (s *stream) reportVerdict(g *grant, err error) {
	err = fmt.Errorf("%s of %q: %w", g.hold.first.ID, g.name, err)
	s.agent.logProblem("/v1/work/"+g.name, err)
	done, body := problemNotice(g.n, eventDone, err)
	done.Work = g.call.n
	s.out.put(done, body)
}

// readVerdict returns the verdict that an order gives.
func readVerdict(o *order) (verdict, error) {
	read := verdicts[o.Do]
	switch {
	case o.invalid != nil:
		return verdict{}, o.invalid
	case read == nil:
		return verdict{}, errInvalid.errorf("the order %.50q is no verdict", o.Do)
	case o.Do == "complete" && o.Query == "": // most verdicts, which need no request
		return verdict{event: eventCompleted}, nil
	}
	r, err := o.request(context.Background(), routes[o.Do].params)
	if err != nil {
		return verdict{}, err
	}
	return read(r)
}
