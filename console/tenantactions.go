package console

import (
	"context"
	"fmt"
	"net/url"
)

// paramTenant limits a list of jobs, or an action, to one tenant.
const paramTenant = "tenant"

var errNoTenant = fmt.Errorf("%w: the tenant's name is empty or missing", errInput)

var tenantActions = map[string]action{
	"tenant-pause":  {label: "Pause", page: "queue", target: queueTarget, plan: planPauseTenant},
	"tenant-resume": {label: "Resume", page: "queue", target: queueTarget, run: onQueue(resumeTenant)},
	"tenant-purge":  {label: "Purge", page: "queue", target: queueTarget, plan: planPurgeTenant},
}

// checkTenant refuses a request that names a tenant, and would nevertheless change the whole queue.
func (a action) checkTenant(p url.Values) error {
	switch {
	case !p.Has(paramTenant):
	case p.Get(paramTenant) == "":
		return errNoTenant
	case a.allTenants:
		return fmt.Errorf("%w: this action applies to all tenants, so it takes no parameter %q", errInput, paramTenant)
	}
	return nil
}

// tenantOf returns the tenant of an action that needs one.
func tenantOf(p url.Values) (string, error) {
	if p.Get(paramTenant) == "" {
		return "", errNoTenant
	}
	return p.Get(paramTenant), nil
}

// ownerOfJobs says whose jobs an action changes. It has the tenant's whole name, because two names may differ only at the end.
func ownerOfJobs(queue, tenant string) string {
	if tenant == "" {
		return "queue " + queue
	}
	return fmt.Sprintf("tenant %q in queue %s", tenant, queue)
}

func planPauseTenant(ctx context.Context, v *visitor, p url.Values) (plan, error) {
	tenant, err := tenantOf(p)
	if err != nil {
		return plan{}, err
	}
	q, err := v.openQueue(ctx, p)
	if err != nil {
		return plan{}, err
	}
	return plan{
		question: fmt.Sprintf("Pause %s? Its running jobs finish, and no others start until it is resumed.", ownerOfJobs(q.Name(), tenant)),
		run:      func(ctx context.Context) (string, error) { return "Tenant paused.", q.PauseTenant(ctx, tenant) },
	}, nil
}

func resumeTenant(ctx context.Context, q *rawQueue, p url.Values) (string, error) {
	tenant, err := tenantOf(p)
	if err != nil {
		return "", err
	}
	return "Tenant resumed.", q.ResumeTenant(ctx, tenant)
}

// planPurgeTenant plans to delete all ready and delayed jobs of a tenant. The parameter "q" searches the tenants, and not the jobs.
func planPurgeTenant(ctx context.Context, v *visitor, p url.Values) (plan, error) {
	tenant, err := tenantOf(p)
	if err != nil {
		return plan{}, err
	}
	return selectJobs(deleteJobs)(ctx, v, url.Values{"name": {p.Get("name")}, paramTenant: {tenant}, "state": {"waiting"}, "all": {"yes"}})
}
