package pubsub

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

var reporter = &report.Recipe{Name: hooks.Topic, Outcomes: []report.Outcome{
	{Err: client.ErrUncertain, Is: hooks.Uncertain}, {Err: ErrDuplicate, Is: hooks.Duplicate}, {Err: ErrClosed, Is: hooks.Closed},
}}

var serviceReporter = &report.Recipe{Name: hooks.Service, Outcomes: []report.Outcome{{Err: ErrNoServer, Is: hooks.Unavailable}}}

// beginSend reports that d is about to be published. It adds the hooks' headers, unless
// the message would then be too large: observing it must not make it fail.
func (t *topic) beginSend(ctx context.Context, d *draft) report.Span {
	span, added := reporter.Send(ctx, t.client, t.name, 1)
	if own := d.header; len(added) > 0 {
		if d.header = report.Merge(added, own); d.bytes() > MessageBytesMax {
			d.header = own
		}
	}
	return span
}

// endSend reports what has become of a message.
func endSend(span report.Span, at Offset, err error) {
	if span.On() {
		span.Sent(at.String(), err)
	}
}

// publishObserved is publish, reported to the client's hooks.
func (t *topic) publishObserved(ctx context.Context, d *draft, dedup string) (Offset, error) {
	span := t.beginSend(ctx, d)
	at, err := t.publish(ctx, d, dedup)
	endSend(span, at, err)
	return at, err
}

// observed returns the message as hooks see it.
func (m *message) observed(attempt int) hooks.Message {
	return hooks.Message{ID: m.offset.String(), Header: m.header.public(), Sent: time.UnixMilli(m.time), Attempt: attempt}
}

// beginLoop reports that the body of a subscriber's loop is about to run for m.
func (t *topic) beginLoop(ctx context.Context, m *message) (span report.Span) {
	if report.On(t.client) {
		_, span = reporter.Begin(ctx, t.client, hooks.Activity{Kind: hooks.Process, Name: t.name, Messages: []hooks.Message{m.observed(1)}})
	}
	return span
}

// observe reports the start of an attempt, and returns the context for its handler.
func (a *attempt) observe(ctx context.Context) context.Context {
	g := a.worker.member.group
	if !a.worker.member.conf.observed {
		return ctx
	}
	activity := hooks.Activity{Kind: hooks.Process, Name: g.topic.name, Group: g.name}
	for _, d := range a.deliveries {
		activity.Messages = append(activity.Messages, d.message.observed(d.number()))
	}
	ctx, a.span = reporter.Begin(ctx, g.topic.client, activity)
	return ctx
}

// report reports the end of an attempt whose handler has returned err.
func (a *attempt) report(err error, dead bool) {
	if !a.span.On() {
		return
	}
	outcome := hooks.Retry
	switch ended := context.Cause(a.worker.ctx); {
	case err == nil || !slices.ContainsFunc(a.deliveries, func(d *delivery) bool { return !d.isHandled() }):
		outcome, err = hooks.OK, nil
	case dead:
		outcome = hooks.Dead
	case errors.Is(ended, ErrLost):
		outcome = hooks.Lost
	case ended != nil, errors.Is(err, errLeft), a.excused.Load():
		outcome = hooks.Returned
	}
	a.span.EndAs(outcome, err)
}
