package membertest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// openWithGrants opens the queue of openJobs as a new user. The grants name keys below the queue's prefix.
func openWithGrants(r *roleRig, user string, read, readWrite []string) (*client.Client, *queue.Queue[int]) {
	name := openJobs(r, r.root).Name()
	grants := func(prefixes []string) (all []grant) {
		for _, prefix := range prefixes {
			all = append(all, grant{key: "q/" + name + "/" + prefix, prefix: true})
		}
		return all
	}
	c := r.addUser(user, client.Read, grants(read))
	r.grant(user, client.ReadWrite, grants(readWrite))
	q, err := queue.Open[int](r.ctx, c, name, queue.MustExist())
	r.ok(err)
	return c, q
}

func TestRoleThatOnlyAddsJobsNeedsAnOperatorForItsFirstTenant(t *testing.T) {
	for name, readable := range map[string]string{"cannot list the workers": "m/config", "cannot change the settings": "m/"} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				r := newRoleRig(t)
				c, q := openWithGrants(r, "adder", []string{readable, "w/"}, []string{"i/", "p/", "u/"})
				enqueue := func() []error {
					staged := c.Update(r.ctx, func(tx *client.Tx) error { return errOf(q.EnqueueTx(tx, 1, queue.Tenant("ann"))) })
					return []error{staged, errOf(q.Enqueue(r.ctx, 2, queue.Tenant("ann")))}
				}
				for _, denial := range enqueue() {
					require.ErrorIs(t, denial, client.ErrPermissionDenied)
					require.NotErrorIs(t, denial, client.ErrUncertain)
					require.ErrorContains(t, denial, "an operator must call SetTenantLimits once")
				}
				r.ok(openJobs(r, r.root).SetTenantLimits(r.ctx, queue.TenantLimits{}))
				r.ok(errOf(q.Enqueue(r.ctx, 3, queue.Tenant("ann")))) // which last saw the old settings
				r.ok(enqueue()...)
			})
		})
	}
}

func TestRoleOfAQueueCoversItsTenants(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRoleRig(t)
		_, q := openWithGrants(r, "worker", nil, []string{"i/", "j/", "k/", "m/", "p/", "r/", "u/", "w/", "x/"})
		for i := range 5 {
			r.ok(errOf(q.Enqueue(r.ctx, i, queue.Tenant("ann"))))
		}
		r.ok(q.LimitTenant(r.ctx, "ann", queue.TenantLimits{Running: 1, PerSecond: 5}), q.PauseTenant(r.ctx, "bob"))
		runFor(r, 5*time.Second, func(ctx context.Context) error {
			return q.Run(ctx, func(context.Context, *queue.Job[int]) error { return nil })
		})
		r.ok(q.ResetTenantLimits(r.ctx, "ann"), q.ResumeTenant(r.ctx, "bob"))
		tenants, err := q.Tenants(r.ctx)
		r.ok(err)
		require.Empty(t, tenants)
		r.requireNoDenials()
	})
}
