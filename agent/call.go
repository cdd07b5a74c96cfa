package agent

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"github.com/latchkey-go/latchkey/internal/quiet"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// call is an order that has a response.
type call struct {
	stream  *stream
	n       int64
	ctx     context.Context // ends when the order is withdrawn, or the stream ends
	cancel  context.CancelCauseFunc
	slots   *slots // of a worker, subscription or watch; nil for any other call
	movesOn bool   // its caller orders it again after an error, and can then reach another agent
	turn    turns  // of which a brief order has taken one
	reply   recorder
}

func newCall(s *stream, o *order) *call {
	c := &call{stream: s, n: o.N}
	c.ctx, c.cancel = context.WithCancelCause(s.ctx)
	switch o.Do {
	case "work":
		c.slots = newSlots(o.Slots, o.Concurrency)
	case "subscribe", "watch":
		c.slots = newSlots(o.Slots, streamedMax)
	}
	c.movesOn = c.slots != nil || o.Do == "cron"
	return c
}

// recorder takes the response of an HTTP route.
type recorder struct {
	header http.Header
	status int
	body   []byte
}

func (r *recorder) Header() http.Header    { return r.header }
func (r *recorder) WriteHeader(status int) { r.status = status }

func (r *recorder) Write(b []byte) (int, error) {
	r.body = append(r.body, b...)
	return len(b), nil
}

// streamRoute returns how a stream serves an order. Most orders are served like their HTTP routes.
func streamRoute(o *order) (route, bool) {
	switch o.Do {
	case "add":
		return route{class: adding, serve: func(a *Agent, r *request) error { return a.add(r, o) }}, true
	case "work":
		serve := func(a *Agent, r *request) error { return a.runWorker(r, o) }
		return route{class: streamed, params: "group max-age timeout follow-up", serve: serve}, true
	case "take", "consume", "leader":
		return route{}, false
	}
	served, ok := routes[o.Do]
	served.class = served.class.onStream()
	served.params = strings.TrimSuffix(served.params, holdParams)
	return served, ok
}

// serve executes an order, and sends its last notice.
func (c *call) serve(o *order) {
	s := c.stream
	defer c.cancel(nil)
	defer quiet.Count(s.ctx, o.Do)()
	err := c.route(o)
	if c.turn != nil {
		defer c.turn.give()
	}
	if err != nil && o.Do == "batch-add" {
		s.agent.noteRefusedAdd(o.Name, o.Query, o.Jobs, err)
	}
	isWithdrawn := errors.Is(context.Cause(c.ctx), errWithdrawn)
	if isWithdrawn && (errors.Is(err, errWithdrawn) || errors.Is(err, context.Canceled) && typeOf(err) == errUnavailable) {
		err = nil
	}
	done := notice{N: c.n, Event: eventDone, Status: cmp.Or(c.reply.status, http.StatusNoContent)}
	body := bulkField("body", c.reply.body)
	if err != nil {
		s.agent.logProblem("/v1/"+o.Do+"/"+o.Name, err)
		done, body = problemNotice(c.n, eventDone, err)
	}
	c.respond(done, body)
}

// respond sends the last notice, and forgets the call.
func (c *call) respond(done notice, body bulk) {
	s := c.stream
	_ = s.out.send(s.ctx, done, body) // a caller that has gone cannot be told
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.calls, c.n)
	s.finishIfIdleLocked()
}

func problemNotice(n int64, event string, err error) (notice, bulk) {
	p := newProblem(err)
	canceled := errors.Is(err, queue.ErrCancelled)
	return notice{N: n, Event: event, Status: p.Status, Canceled: canceled}, bulkField("body", encode(p))
}

func (c *call) route(o *order) error {
	s, a := c.stream, c.stream.agent
	served, ok := streamRoute(o)
	switch {
	case o.invalid != nil:
		return o.invalid
	case s.server.Err() != nil:
		return errStopping
	case !ok:
		return errNotFound.errorf("a stream has no order %.50q; the agent may be older than the client", o.Do)
	case o.Name == "":
		return errInvalid.errorf("the name of %s must not be empty", o.Do)
	}
	r, err := o.request(c.ctx, served.params)
	if err != nil {
		return err
	}
	c.reply.header = make(http.Header)
	r.response = &response{w: &c.reply, control: http.NewResponseController(&c.reply)}
	r.server = s.server
	r.caller = s.caller
	r.call = c
	r.ttl = s.ttl
	r.handlerMayNeed = handlerMayNeed(o.Do, served.class, o.Handler == nil || *o.Handler)
	if turn := s.turns[served.class]; turn != nil {
		if err := turn.take(c.ctx); err != nil {
			return err
		}
		c.turn = turn
	}
	if err := a.admit(served.class, r.handlerMayNeed); err != nil {
		return err
	}
	defer a.dismiss(served.class)
	return served.serve(a, r)
}

// request returns the HTTP request that an order stands for, without a response.
func (o *order) request(ctx context.Context, params string) (*request, error) {
	r, err := o.input.request(ctx, params)
	if err != nil {
		return nil, err
	}
	r.name = o.Name
	r.traceback = o.Traceback
	r.jobs = o.Jobs
	if o.Key != nil {
		r.Header.Set("Idempotency-Key", *o.Key)
	}
	if o.Position != "" {
		r.Header.Set("Last-Event-ID", o.Position)
	}
	return r, nil
}

func (in *input) request(ctx context.Context, params string) (*request, error) {
	req := &http.Request{URL: &url.URL{RawQuery: in.Query}, Header: make(http.Header)}
	r := &request{Request: req.WithContext(ctx)}
	if err := r.parseQuery(strings.Fields(params)); err != nil {
		return nil, err
	}
	var err error
	r.body, err = in.body()
	return r, err
}

// keep keeps the call's own hold, and returns nil once the caller's verdict is stored.
func (c *call) keep(r *request, h *hold) error {
	s := c.stream
	g, err := s.keep(c.ctx, r, h)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.grants, g.n)
	return cmp.Or(err, g.refusal)
}
