package agent

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

func (a *Agent) lock(r *request) error {
	endTurn, err := a.acquisitionTurn(r)
	if err != nil {
		return err
	}
	defer endTurn()
	ctx, cancel := a.waiting(r)
	defer cancel()
	ctx = caller.OnWait(ctx, endTurn)
	l := lock.New(a.client, r.name, lock.WithOwner(r.query.Get("owner")), lock.WithInfo(r.query.Get("info")))
	acquire, trying := l.Acquire, ctx
	if r.immediate() {
		acquire = l.TryAcquire
		trying, cancel = context.WithTimeout(ctx, a.client.RequestTimeout())
		defer cancel()
	}
	if _, err := a.client.Session(trying); err != nil { // Acquire would wait for a cluster that is down
		return cause(ctx, err)
	}
	held, err := acquire(trying)
	endTurn()
	if err != nil {
		return a.withHolder(r, cause(ctx, err))
	}
	h := &hold{first: line{Token: held.Token()}, ctx: held.Context(), remaining: held.Remaining}
	return a.keepExclusive(r, h, held.Release)
}

// withHolder adds the lock's holder to the error of a wait that has ended, if the cluster names one.
func (a *Agent) withHolder(r *request, err error) error {
	if !errors.Is(err, errWaited) {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), waitMin)
	defer cancel()
	info, failure := lock.Inspect(ctx, a.client, r.name)
	if failure != nil || len(info.Holders) == 0 {
		return err
	}
	return fmt.Errorf("%w: %w", err, &lock.HeldError{Name: r.name, Holder: info.Holders[0]})
}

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
	if _, err := a.client.Session(ctx); err != nil { // Campaign would wait for a cluster that is down
		return cause(ctx, err)
	}
	l, err := election.New[[]byte](a.client, r.name).Campaign(ctx, r.body)
	endTurn()
	if err != nil {
		return cause(ctx, err)
	}
	h := &hold{first: line{Token: l.Term()}, ctx: l.Context(), remaining: l.Remaining, stepDown: l.StepDownRequested()}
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
	if r.call != nil {
		return r.call.keepExclusive(r, h)
	}
	return a.keep(r, h)
}

// logAbandoned logs a lock or leadership that the agent has taken from its caller. The recipe sees an ordinary release.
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
