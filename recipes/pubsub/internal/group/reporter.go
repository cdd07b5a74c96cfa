package group

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// begin reports the start of the call to the hooks, and returns the handler's context.
func (call *Call) begin() (ctx context.Context) {
	iv := call.invoker
	t := iv.topic
	call.number = call.Messages[0].Attempt
	if !report.On(t.Client) {
		return iv.life.handling
	}
	activity := hooks.Activity{Kind: hooks.Process, Name: t.Name, Group: iv.group}
	for i := range call.Messages {
		m := &call.Messages[i]
		activity.Messages = append(activity.Messages, m.Observed(m.Attempt))
	}
	ctx, call.span = store.Recipe.Begin(iv.life.handling, t.Client, activity)
	return ctx
}

// report reports the end of a call that has begun.
func (call *Call) report(v attempt.Verdict) {
	if call.number == 0 {
		return
	}
	iv := call.invoker
	if v.Kind == attempt.Done || iv.tracker.handled(call.deliveries...) {
		report.Messages.Succeeded(iv.log, call.span)
		return
	}
	a := report.Attempt{Span: call.span, ID: call.deliveries[0].offset.String(), Number: call.number, Outcome: hooks.Retry, Err: v.Err}
	switch ended := context.Cause(iv.life.handling); {
	case errors.Is(ended, store.ErrLost) && !errors.Is(ended, errClosing):
		a.Outcome = hooks.Lost
		a.Interruption = ended
	case errors.Is(v.Err, ErrLeft), v.Kind == attempt.Snoozed, v.Kind == attempt.Repeated:
		a.Outcome = hooks.Returned
	case ended != nil:
		a.Outcome = hooks.Returned
		a.Interruption = ended
	case v.Kind == attempt.Dead && len(call.deliveries) == 1:
		a.Outcome = hooks.Dead
	}
	report.Messages.Ended(iv.log, a)
}

// repeat counts and reports a call or commit that is repeated without counting an attempt. The first of its messages
// has the count.
func (iv *invoker) repeat(ds []*delivery, cause error) {
	repeats := iv.tracker.recordRepeat(ds[0], cause)
	iv.repeats.Report(ds[0].offset.String(), repeats, cause)
}
