//go:build integration

package holds

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/recipes/barrier"
)

// enter uses a barrier for one party, so that the second process waits. So do joinCyclic and act.
func enter(exit func(context.Context, *barrier.Inside, error) error) program {
	return func(ctx context.Context, p *process, w work) error {
		in, err := barrier.NewDouble(p.client, name, 1).Enter(ctx)
		if err != nil {
			return err
		}
		return exit(ctx, in, w.under(ctx, in.Context()))
	}
}

func leave(ctx context.Context, in *barrier.Inside, _ error) error    { return in.Leave(ctx) }
func fail(ctx context.Context, in *barrier.Inside, cause error) error { return in.Fail(ctx, cause) }

func joinCyclic(ctx context.Context, p *process, w work) error {
	party, err := barrier.NewCyclic(p.client, name, 1).Join(ctx)
	if err != nil {
		return err
	}
	err = w.under(ctx, party.Context())
	return errors.Join(err, party.Leave(ctx))
}

func act(ctx context.Context, p *process, w work) error {
	withAction := barrier.WithAction(func(ctx context.Context, _ *barrier.Trip) error { return w(ctx) })
	party, err := barrier.NewCyclic(p.client, name, 1, withAction).Join(ctx)
	if err != nil {
		return err
	}
	_, err = party.Await(ctx)
	return errors.Join(err, party.Leave(ctx))
}

func registerInPhaser(ctx context.Context, p *process, w work) error {
	party, err := barrier.NewPhaser(p.client, name).Register(ctx)
	if err != nil {
		return err
	}
	err = w.under(ctx, party.Context())
	return errors.Join(err, party.ArriveAndDeregister(ctx))
}

// awaitPhase works when the phase is over, for which the other party must be gone.
func awaitPhase(ctx context.Context, p *process, w work) error {
	phaser := barrier.NewPhaser(p.client, name)
	party, err := phaser.Register(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = party.ArriveAndDeregister(ctx) }() // it goes on in the background
	phase, err := party.Arrive(ctx)
	if err != nil {
		return err
	}
	waiting, cancel := ctxjoin.WithCancel(party.Context(), ctx)
	defer cancel()
	if _, err := phaser.AwaitAdvance(waiting, phase); err != nil {
		return err
	}
	return w(ctx)
}

func holdGate(ctx context.Context, p *process, w work) error {
	session, err := p.client.Session(ctx)
	if err != nil {
		return err
	}
	gate := barrier.NewGate(p.client, name, barrier.WithSession(session))
	if err := gate.Hold(ctx); err != nil {
		return err
	}
	err = w.under(ctx, session.Context())
	if gate.Open(ctx) == nil {
		return err
	}
	// Unlike a release, an Open that has failed does not continue while its session lives.
	return errors.Join(err, gate.Open(context.WithoutCancel(ctx)))
}

func awaitGate(ctx context.Context, p *process, w work) error {
	if err := barrier.NewGate(p.client, name).Wait(ctx); err != nil {
		return err
	}
	return w(ctx)
}
