// Package report is the one place that feeds the hooks and the log of a client. Without hooks, a wait, a send or an
// attempt that succeeds neither allocates nor reads the clock. An error that is returned to a caller is not logged.
package report

import (
	"context"
	"errors"
	"maps"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
)

// Recipe is a recipe that reports.
type Recipe struct {
	Name hooks.Recipe
	// Attribute is the key of a subject's name in the log. Default: Name.
	Attribute string
	// Lost is the message for the loss of a hold. Restored, if set, is that for a hold that comes back by itself.
	Lost, Restored string
	// Outcomes classifies the recipe's own errors. An error that maps to hooks.OK,
	// such as the cause of a released hold, is not reported as one.
	Outcomes []Outcome
}

// Outcome is the outcome of errors that match Err.
type Outcome struct {
	Err error
	Is  hooks.Outcome
}

// On reports whether c, which may be nil, has a hook for activities.
func On(c *client.Client) bool { return c != nil && c.Hooks().Begin != nil }

// Span is an activity that has begun. The zero Span reports nothing.
type Span struct {
	recipe *Recipe
	end    func(hooks.Result)
}

// Begin begins an activity, and returns the context that the hooks derive from ctx.
func (r *Recipe) Begin(ctx context.Context, c *client.Client, a hooks.Activity) (context.Context, Span) {
	if !On(c) {
		return ctx, Span{}
	}
	a.Recipe = r.Name
	ctx, end := c.Hooks().Start(ctx, a)
	return ctx, Span{recipe: r, end: end}
}

// Try begins a request that the hooks count as a wait, such as TryAcquire. The hooks' context is dropped: what is acquired
// keeps the values of the caller's context, and must not keep those of a wait that is over.
func (r *Recipe) Try(ctx context.Context, c *client.Client, name string) Waiting {
	_, span := r.Begin(ctx, c, hooks.Activity{Kind: hooks.Wait, Name: name})
	return Waiting{span: span}
}

// Wait is Try for a wait, whose timeout says whether the cluster was available; see [client.Wait].
func (r *Recipe) Wait(ctx context.Context, c *client.Client, name string) Waiting {
	w := r.Try(ctx, c, name)
	w.wait = c.BeginWait(ctx)
	return w
}

// Waiting is a wait that has begun.
type Waiting struct {
	span Span
	wait client.Wait
}

// End ends the wait, and returns the error for its caller, which is the one that the hooks get.
func (w Waiting) End(err error) error {
	err = w.wait.End(err)
	w.span.End(err)
	return err
}

// Send begins to send count jobs or messages. It returns the headers that the hooks add.
func (r *Recipe) Send(ctx context.Context, c *client.Client, name string, count int) (Span, map[string]string) {
	if !On(c) {
		return Span{}, nil
	}
	added := make(map[string]string)
	_, span := r.Begin(ctx, c, hooks.Activity{Kind: hooks.Send, Name: name, Count: count, Header: added})
	return span, added
}

// Merge returns the headers that the hooks add together with the caller's own, which
// take precedence. It changes neither.
func Merge(added, own map[string]string) map[string]string {
	if len(added) == 0 {
		return own
	}
	all := maps.Clone(added)
	maps.Copy(all, own)
	return all
}

func (r *Recipe) result(err error) hooks.Result {
	for _, o := range r.Outcomes {
		switch {
		case !errors.Is(err, o.Err):
		case o.Is == hooks.OK:
			return hooks.Result{Outcome: hooks.OK}
		default:
			return hooks.Result{Outcome: o.Is, Err: err}
		}
	}
	return hooks.Result{Outcome: client.OutcomeOf(err), Err: err}
}

// On reports whether a hook waits for the end of the activity.
func (s Span) On() bool { return s.end != nil }

// End ends the activity with the outcome of err.
func (s Span) End(err error) { s.Sent("", err) }

// Sent is End with the id of what was sent.
func (s Span) Sent(id string, err error) {
	if s.On() {
		result := s.recipe.result(err)
		if err == nil {
			result.ID = id
		}
		s.end(result)
	}
}

// Staged is Sent for what was staged in a transaction.
func (s Span) Staged(id string, err error) {
	if err != nil {
		s.End(err)
	} else if s.On() {
		s.end(hooks.Result{Outcome: hooks.Staged, ID: id})
	}
}

// EndAs ends the activity with an outcome that does not follow from err alone.
func (s Span) EndAs(outcome hooks.Outcome, err error) {
	if s.On() {
		s.end(hooks.Result{Outcome: outcome, Err: err})
	}
}
