package report

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/loglimit"
)

// Held is a hold that has begun.
type Held struct {
	recipe *Recipe
	client *client.Client
	name   string
	span   Span
}

// Hold reports a hold that lasts until life ends, with its cause as the result.
func (r *Recipe) Hold(life context.Context, c *client.Client, name string) {
	held := r.BeginHold(life, c, name)
	context.AfterFunc(life, func() { held.End(context.Cause(life)) })
}

// BeginHold begins a hold that the caller ends.
func (r *Recipe) BeginHold(ctx context.Context, c *client.Client, name string) Held {
	_, span := r.Begin(ctx, c, hooks.Activity{Kind: hooks.Hold, Name: name})
	if r.Restored != "" {
		loglimit.Succeed(r.For(c, name).Log, r.loss())
	}
	return Held{recipe: r, client: c, name: name, span: span}
}

func (r *Recipe) loss() loglimit.Failure {
	return loglimit.Failure{Message: r.Lost, Recovery: r.Restored, NeedsSuccess: r.Restored != ""}
}

// End ends the hold with the outcome of err.
func (h Held) End(err error) {
	result := h.recipe.result(err)
	h.EndAs(result.Outcome, result.Err)
}

// EndAs ends the hold, and logs it as lost unless the program has ended it.
func (h Held) EndAs(outcome hooks.Outcome, err error) {
	if outcome != hooks.OK && outcome != hooks.Closed && outcome != hooks.Canceled {
		loglimit.Fail(h.recipe.For(h.client, h.name).Log, h.recipe.loss(), "reason", string(outcome), "error", Text(err))
	}
	h.span.EndAs(outcome, err)
}
