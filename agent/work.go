package agent

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// settleTimeout outlasts a change of the cluster's leader. An outage ends the wait earlier, with the session.
const settleTimeout = 30 * time.Second

func (a *Agent) take(r *request) error {
	return a.work(r, func(ctx context.Context) error {
		settings := r.workSettings()
		return a.deliver(ctx, r, poolKey{workSettings: settings, caller: r.caller}, a.queueSource(settings))
	})
}

func (a *Agent) consume(r *request) error {
	group := r.query.Get("group")
	if group == "" {
		return errInvalid.errorf("parameter group is required")
	}
	return a.work(r, func(ctx context.Context) error {
		return a.withTopic(ctx, r, func(t *pubsub.Topic[[]byte]) error {
			settings := r.workSettings()
			return a.deliver(ctx, r, poolKey{settings, group, r.caller}, a.groupSource(t, group, settings))
		})
	})
}

// work calls deliver with the context of the wait, and responds with 204 if that ends without work.
func (a *Agent) work(r *request, deliver func(context.Context) error) error {
	if r.immediate() {
		return errImmediate
	}
	ctx, cancel := a.waiting(r)
	defer cancel()
	err := deliver(ctx)
	if err == nil {
		return nil
	}
	if err = cause(ctx, err); errors.Is(err, errWaited) {
		return r.write(http.StatusNoContent, "", nil)
	}
	return err
}

// deliver waits for a job or message, holds it, and settles it. It returns an error only if it has written nothing.
func (a *Agent) deliver(ctx context.Context, r *request, key poolKey, s source) error {
	p := a.pools.join(key, s)
	d, err := p.take(ctx)
	if err != nil {
		p.leave()
		return err
	}
	settle := d.settle
	d.settle = func(ctx context.Context, v verdict) error {
		defer p.leave() // before the caller can ask for more, or the pool would count it twice
		return settle(ctx, v)
	}
	h := a.deliveryHold(d)
	h.mayBlock = r.mayBlock()
	return a.keep(r, h)
}

// deliveryHold returns the hold whose end settles d.
func (a *Agent) deliveryHold(d *delivery) *hold {
	h := &hold{first: line{item: d.item}, ctx: d.ctx, job: d.job, ttl: d.ttl, session: d.session, finish: d.settle}
	h.abandon = func(ended error) {
		ctx, cancel := context.WithTimeout(a.stopped, settleTimeout)
		defer cancel()
		_ = h.finish(ctx, unfinished(h, ended)) // after an error the work is delivered again
	}
	return h
}

// unfinished returns the verdict on work whose hold has ended without one (guarantee "Attempts").
func unfinished(h *hold, ended error) verdict {
	abandoned := errors.Is(ended, errGone) || errors.Is(ended, errUnread) && h.reading.began
	if !abandoned || !h.received {
		return verdict{event: eventReleased, unsent: !h.received}
	}
	v := verdict{event: eventFailed, cause: ended}
	// A job moves at once, unless its last attempt ended in the same way. A message always waits for the group's backoff.
	if h.job != nil && h.first.LastError != ended.Error() {
		v.delay = new(time.Duration(0))
	}
	return v
}
