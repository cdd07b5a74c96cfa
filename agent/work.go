package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/internal/charset"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	// settleTimeout outlasts a change of the cluster's leader. An outage ends the wait earlier, with the session.
	settleTimeout = 30 * time.Second
	causeBytesMax = 4 << 10
)

func (a *Agent) take(r *request) error {
	return a.work(r, func(ctx context.Context) error {
		return a.withQueue(ctx, r, func(q *queue.Queue[[]byte]) error {
			return a.deliver(ctx, r, poolKey{name: r.name}, a.queueSource(q))
		})
	})
}

func (a *Agent) consume(r *request) error {
	group := r.query.Get("group")
	if group == "" {
		return errInvalid.errorf("parameter group is required")
	}
	return a.work(r, func(ctx context.Context) error {
		return a.withTopic(ctx, r, func(t *pubsub.Topic[[]byte]) error {
			return a.deliver(ctx, r, poolKey{r.name, group}, groupSource(t, group))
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
	h := &hold{first: line{item: d.item}, ctx: d.ctx, job: d.job, mayBlock: r.mayBlock()}
	h.finish = func(ctx context.Context, v verdict) error {
		defer p.leave() // before the caller can ask for more, or the pool would count it twice
		return d.settle(ctx, v)
	}
	h.abandon = func(ended error) {
		ctx, cancel := context.WithTimeout(a.stopped, settleTimeout)
		defer cancel()
		_ = h.finish(ctx, unfinished(r, key, h, ended)) // after an error the work is delivered again
	}
	return a.keep(r, h)
}

// unfinished returns the verdict on work whose hold has ended without one (guarantee "Attempts").
func unfinished(r *request, key poolKey, h *hold, ended error) verdict {
	abandoned := errors.Is(ended, errGone) || errors.Is(ended, errUnread) && h.reading.began
	if !abandoned || !r.streaming {
		return verdict{event: eventReleased, unsent: !r.streaming}
	}
	v := verdict{event: eventFailed, cause: ended}
	// A job moves at once, unless its last attempt ended in the same way. A message always waits for the group's backoff.
	if key.group == "" && h.first.LastError != ended.Error() {
		v.delay = new(time.Duration(0))
	}
	return v
}

func (a *Agent) release(r *request) error { return a.finish(r, verdict{event: eventReleased}) }

func (a *Agent) complete(r *request) error {
	v := verdict{event: eventCompleted}
	if r.query.Has("result") {
		result, err := charset.Decode(r.body)
		if err != nil || !json.Valid(result) {
			return errInvalid.errorf("with result=body, the body %.200q must be JSON in UTF-8", r.body)
		}
		v.result = result
	}
	due, err := r.due()
	if err != nil {
		return err
	}
	if due != nil {
		v.repeat = []queue.EnqueueOption{due}
	}
	if r.query.Has("key") {
		if due == nil {
			return errInvalid.errorf("parameter key names the next job, so it needs the parameter delay or at")
		}
		v.repeat = append(v.repeat, queue.Unique(r.query.Get("key")))
	}
	return a.finish(r, v)
}

func (a *Agent) fail(r *request) error {
	text := strings.TrimSpace(strings.ToValidUTF8(string(r.body[:min(len(r.body), causeBytesMax)]), ""))
	v := verdict{event: eventFailed, cause: errors.New(cmp.Or(text, "the worker gave no reason")), dead: r.is("dead", "true")}
	if r.query.Has("delay") {
		v.delay = new(r.duration("delay"))
	}
	if v.dead && v.delay != nil {
		return errInvalid.errorf("parameters dead and delay cannot be combined: a dead letter is not retried")
	}
	return a.finish(r, v)
}

// finish passes a verdict to the request that has the receipt, and responds with the outcome (guarantee "Releases").
func (a *Agent) finish(r *request, v verdict) error {
	o, err := a.receipts.finish(r.Context(), r.name, v)
	switch {
	case err != nil:
		return err
	case o.event != v.event:
		return o.refusal()
	}
	return r.write(http.StatusNoContent, "", nil)
}
