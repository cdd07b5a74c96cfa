//go:build v0.9.0

package main

import (
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func init() { tagged = append(tagged, writeTenants) }

// writeTenants leaves a tenant with a ready and a delayed job, and a paused one with limits of its own.
func writeTenants(c *client.Client) {
	q := must(queue.Open[string](ctx, c, "exports", queue.WithShards(2)))
	must(q.Enqueue(ctx, "ready", queue.Tenant("ann")))
	must(q.Enqueue(ctx, "delayed", queue.Tenant("ann"), queue.Delay(delay)))
	must(q.Enqueue(ctx, "paused", queue.Tenant("bob")))
	check(q.SetTenantLimits(ctx, queue.TenantLimits{Running: 2}))
	check(q.LimitTenant(ctx, "bob", queue.TenantLimits{PerSecond: 5, Burst: 3}))
	check(q.PauseTenant(ctx, "bob"))
}
