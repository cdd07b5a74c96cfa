package producer

import (
	"context"
	"slices"

	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file lets a queue allow tenants before their first job is drafted (invariant 11).

// Allowing returns q, or a later configuration if q does not allow a job with these options.
func (o *Options) Allowing(ctx context.Context, q *store.Queue) (*store.Queue, error) {
	if o.Tenant == "" {
		return q, nil
	}
	return q.WithTenants(ctx)
}

// needsTenants reports whether the call is still to write a job with a tenant.
func (c *call) needsTenants() bool {
	return c.err == nil && slices.ContainsFunc(c.jobs, func(j *Job) bool { return j.Tenant != "" })
}

// allowingCalls is Allowing for the calls of a transaction. An error fails only the calls with tenants.
func allowingCalls(ctx context.Context, q *store.Queue, calls []*call) *store.Queue {
	if q.HasTenants() || !slices.ContainsFunc(calls, (*call).needsTenants) {
		return q
	}
	allowing, err := q.WithTenants(ctx)
	if err == nil {
		return allowing
	}
	for _, c := range calls {
		if c.needsTenants() {
			c.err = err
		}
	}
	return q
}

// awaitAllowing is Allowing for a wait, which outlasts outages. A Packer calls it before it accepts a job, so that the
// caller learns of a refusal at once.
func (e *Enqueuer) awaitAllowing(ctx context.Context, job *Job) error {
	return retry.While(ctx, (errclass.Outage | errclass.TimedOut).Has, func() error {
		_, err := job.Allowing(ctx, e.store.Last())
		return err
	})
}
