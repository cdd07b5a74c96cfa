package agent

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/recipes/election"
)

func (a *Agent) campaign(r *request) error {
	if r.immediate() {
		return errImmediate
	}
	endTurn, err := a.acquisitionTurn(r)
	if err != nil {
		return err
	}
	defer endTurn()
	ctx, cancel := a.waiting(r)
	defer cancel()
	ctx = caller.OnWait(ctx, endTurn)
	session, done, err := a.sessions.getLive(ctx, r.ttl)
	if err != nil {
		return cause(ctx, err)
	}
	defer done()
	var opts []election.Option
	if r.ttl > 0 {
		opts = append(opts, election.WithSession(session))
	}
	l, err := election.New[[]byte](a.client, r.name, opts...).Campaign(ctx, r.body)
	endTurn()
	if err != nil {
		return cause(ctx, err)
	}
	h := &hold{first: line{Token: l.Term()}, ctx: l.Context(), remaining: l.Remaining, stepDown: l.StepDownRequested()}
	h.ttl = r.ttl
	h.session = session
	return a.keepExclusive(r, h, func(ctx context.Context) error {
		if h.successor != "" {
			_ = l.HandOver(ctx, h.successor) // Resign has the same result, or resigns without a successor
		}
		return l.Resign(ctx)
	})
}

// keepExclusive keeps a lock or leadership, and then calls release, which continues in the background after an error.
// Any verdict releases it.
func (a *Agent) keepExclusive(r *request, h *hold, release func(context.Context) error) error {
	h.finish = func(ctx context.Context, _ verdict) error {
		if a.releasing.take(ctx) == nil { // otherwise release goes on in the background
			defer a.releasing.give()
		}
		return release(ctx)
	}
	h.abandon = func(ended error) {
		a.logAbandoned(r, h, ended)
		ctx, cancel := context.WithTimeout(context.Background(), a.client.RequestTimeout())
		defer cancel()
		_ = h.finish(ctx, verdict{})
	}
	return a.keepOwn(r, h)
}

// logAbandoned logs a lock, leadership or party that the agent has taken from its caller. The recipe sees an ordinary release.
func (a *Agent) logAbandoned(r *request, h *hold, ended error) {
	if errors.Is(ended, errUnread) || r.disconnectedWhileHolding(h, ended) {
		advice := "read the response while you hold, and then send the receipt to /v1/release"
		if r.call != nil {
			advice = "check whether that process has died, was blocked or was cut off"
		}
		a.log.With("name", r.name).Warn("hold ended without a release: its caller has disconnected or stopped reading",
			"caller", r.caller.String(), "advice", advice)
	}
}
