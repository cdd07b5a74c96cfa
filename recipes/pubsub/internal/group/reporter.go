package group

import (
	"context"
	"errors"
	"log/slog"

	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// reporter reports the calls of a partition to the client's hooks and to the log. It is immutable and safe for concurrent
// use.
type reporter struct {
	topic    *store.Topic
	group    string
	log      *slog.Logger
	repeats  *attempt.Repeats
	handling context.Context // the parent of the handlers' contexts; its cause says why they were interrupted
	tracker  *tracker
}

// start reports the start of a call whose messages are loaded, and returns the handler's context.
func (r *reporter) start(call *Call) (ctx context.Context) {
	call.attemptNumber = call.Messages[0].Attempt
	if !report.On(r.topic.Client) {
		return r.handling
	}
	activity := hooks.Activity{Kind: hooks.Process, Name: r.topic.Name, Group: r.group}
	for i := range call.Messages {
		m := &call.Messages[i]
		activity.Messages = append(activity.Messages, m.Observed(m.Attempt))
	}
	ctx, call.span = store.Recipe.Begin(r.handling, r.topic.Client, activity)
	return ctx
}

// end reports the outcome of a call. It does nothing if the start of the call was not reported.
func (r *reporter) end(call *Call, v attempt.Verdict) {
	if call.attemptNumber == 0 {
		return
	}
	if v.Kind == attempt.Done || r.tracker.handled(call.deliveries...) {
		report.Messages.Succeeded(r.log, call.span)
		return
	}
	a := report.Attempt{Span: call.span, ID: call.deliveries[0].offset.String(), Number: call.attemptNumber, Outcome: hooks.Retry, Err: v.Err}
	interruption := context.Cause(r.handling)
	partitionLost := errors.Is(interruption, store.ErrLost) && !errors.Is(interruption, errClosing)
	switch {
	case partitionLost:
		a.Outcome = hooks.Lost
		a.Interruption = interruption
	case errors.Is(v.Err, ErrLeft), v.Kind == attempt.Snoozed, v.Kind == attempt.Repeated:
		a.Outcome = hooks.Returned
	case interruption != nil:
		a.Outcome = hooks.Returned
		a.Interruption = interruption
	case v.Kind == attempt.Dead && len(call.deliveries) == 1: // a batch of several is split and tried again
		a.Outcome = hooks.Dead
	}
	report.Messages.Ended(r.log, a)
}

// countRepeat counts and reports a call or commit that is repeated without using up an attempt, for example because the
// store is full. For a batch, d is the first message.
func (r *reporter) countRepeat(d *delivery, cause error) {
	r.tracker.recordHoldup(d, cause)
	repeats := r.tracker.recordRepeat(d, cause)
	r.repeats.Report(d.offset.String(), repeats, cause)
}
