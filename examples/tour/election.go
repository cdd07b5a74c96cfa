package main

import (
	"context"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/election"
)

// schedule campaigns until ctx ends. Of all workers that call it, one at a time is the scheduler and writes the plan.
func schedule(ctx context.Context, c *client.Client, worker string) error {
	e := election.New[string](c, "scheduler")
	return e.Run(ctx, worker, func(ctx context.Context, l *election.Leadership[string]) error {
		ticker := time.NewTicker(20 * time.Millisecond)
		defer ticker.Stop()
		for {
			// The transaction commits only during this term. For a resource outside the cluster, the term is a fencing token.
			plan := fmt.Appendf(nil, "%s %d", worker, l.Term())
			_, err := l.Txn().Then(client.OpPut("shop/plan", plan)).Commit(ctx)
			if err != nil && !client.IsTransient(err) { // the next tick repeats the write
				return err
			}
			select {
			case <-ticker.C:
			case <-ctx.Done(): // the term is lost, a step-down is requested, or the program ends
				return nil
			}
		}
	})
}

// replaceScheduler asks the scheduler to step down. The next candidate starts when its function has returned.
func replaceScheduler(ctx context.Context, c *client.Client) error {
	return election.New[string](c, "scheduler").RequestStepDown(ctx, "maintenance")
}
