//go:build integration

package holds

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/membership"
)

func lead(ctx context.Context, p *process, w work) error {
	return election.New[string](p.client, name).Run(ctx, p.id, func(ctx context.Context, _ *election.Leadership[string]) error {
		return w(ctx)
	})
}

func campaign(ctx context.Context, p *process, w work) error {
	l, err := election.New[string](p.client, name).Campaign(ctx, p.id)
	if err != nil {
		return err
	}
	err = w.under(ctx, l.Context())
	return errors.Join(err, l.Resign(ctx))
}

// share relies on ids with which the first process keeps the item when the second one joins.
func share(ctx context.Context, p *process, w work) error {
	member, err := membership.Join(ctx, p.client, "team", p.id, 0)
	if err != nil {
		return err
	}
	err = membership.NewPartitioner(member, []string{name}).Run(ctx, func(ctx context.Context, _ *membership.Share) error { return w(ctx) })
	return errors.Join(err, member.Leave(ctx))
}

// joinGroup names its session, because a membership is a hold only then: otherwise it outlasts a loss. So does registerInstance.
func joinGroup(ctx context.Context, p *process, w work) error {
	session, err := p.client.Session(ctx)
	if err != nil {
		return err
	}
	member, err := membership.Join(ctx, p.client, "team", name, 0, membership.WithSession(session), membership.WithWait())
	if err != nil {
		return err
	}
	err = w.under(ctx, member.Context())
	return errors.Join(err, member.Leave(ctx))
}

func registerInstance(ctx context.Context, p *process, w work) error {
	session, err := p.client.Session(ctx)
	if err != nil {
		return err
	}
	instance := discovery.Instance[int]{Service: "api", ID: name, Addr: p.id + ".invalid:80"}
	registration, err := discovery.Register(ctx, p.client, instance, discovery.WithSession(session), discovery.WithWait())
	if err != nil {
		return err
	}
	err = w.under(ctx, registration.Context())
	return errors.Join(err, registration.Close(ctx))
}
