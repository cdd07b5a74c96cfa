package crowd

import (
	"context"

	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/recipes/election"
)

// candidate returns the context and the options of the i-th candidate.
type candidate func(ctx context.Context, i int) (context.Context, []election.Option)

func plainCandidate(ctx context.Context, _ int) (context.Context, []election.Option) { return ctx, nil }

func namedCandidate(ctx context.Context, i int) (context.Context, []election.Option) {
	return ctx, []election.Option{election.WithIdentity(ownerOf(i))}
}

func agentCandidate(ctx context.Context, i int) (context.Context, []election.Option) {
	return caller.With(ctx, caller.Process{Host: ownerOf(i), PID: 1}), nil
}

func someWithPriority(ctx context.Context, i int) (context.Context, []election.Option) {
	ctx, _ = agentCandidate(ctx, i)
	if i%10 != 0 {
		return ctx, nil
	}
	return ctx, []election.Option{election.WithPriority(1)}
}

func allWithPriority(ctx context.Context, i int) (context.Context, []election.Option) {
	ctx, _ = agentCandidate(ctx, i)
	return ctx, []election.Option{election.WithPriority([]int{5, 20, 100}[i%3])}
}

// elect returns a workload in which all candidates queue behind a leader, and then each leads once.
func elect(kind candidate, observers int) func(context.Context, *crowd) error {
	return func(ctx context.Context, c *crowd) error {
		first, err := election.New[string](c.control, c.Name).Campaign(ctx, "first")
		if err != nil {
			return err
		}
		for i := range observers {
			c.observe(ctx, i)
		}
		c.start(func(i int) error {
			session, err := c.client(i).NewSession(ctx)
			if err != nil {
				return err
			}
			ctx, opts := kind(ctx, i)
			e := election.New[string](c.client(i), c.Name, append(opts, election.WithSession(session))...)
			l, err := e.Campaign(ctx, "value")
			if err != nil {
				return err
			}
			if err := l.Resign(ctx); err != nil {
				return err
			}
			return session.Close(ctx)
		})
		if err := c.awaitKeys(ctx, c.Size+1); err != nil {
			return err
		}
		return first.Resign(ctx)
	}
}

// observe starts an observer, which ends at the first vacancy. It returns when that has seen the first leader.
func (c *crowd) observe(ctx context.Context, i int) {
	begun, begin := context.WithCancel(ctx)
	c.callers.Go(func() {
		defer begin()
		for leader, err := range election.New[string](c.client(i), c.Name).Observe(ctx) {
			begin()
			c.fail(err)
			if leader.Vacant {
				return
			}
		}
	})
	<-begun.Done()
}
