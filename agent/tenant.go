package agent

import (
	"context"
	"net/http"
	"time"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

var errNoTenant = errInvalid.errorf("parameter tenant is required, as in ?tenant=NAME")

// limit replaces the limits of each tenant of a queue, or those of one tenant. It creates a missing queue, so that a program
// can set limits before its first job.
func (a *Agent) limit(r *request) error {
	if r.is("reset", "true") {
		return a.resetLimits(r)
	}
	limits, err := r.tenantLimits()
	if err != nil {
		return err
	}
	err = a.withQueue(r.Context(), r, func(q *queue.Queue[[]byte]) error {
		if r.query.Has("tenant") {
			return written(q.LimitTenant(r.Context(), r.query.Get("tenant"), limits))
		}
		return written(q.SetTenantLimits(r.Context(), limits))
	})
	if err != nil {
		return err
	}
	return r.write(http.StatusNoContent, "", nil)
}

// tenantLimits requires both limits, so that a request that sets one does not remove the other by accident.
func (r *request) tenantLimits() (queue.TenantLimits, error) {
	limits := queue.TenantLimits{Running: r.number("running"), PerSecond: r.decimal("rate"), Burst: r.number("burst")}
	switch {
	case !r.query.Has("running") || !r.query.Has("rate"):
		return limits, errInvalid.errorf("parameters running and rate are both required, because the request replaces all limits; 0 is no limit")
	case limits.Burst > 0 && limits.PerSecond == 0:
		return limits, errInvalid.errorf("parameter burst=%d needs a rate above 0", limits.Burst)
	}
	return limits, nil
}

func (a *Agent) resetLimits(r *request) error {
	if r.query.Has("running") || r.query.Has("rate") || r.query.Has("burst") {
		return errInvalid.errorf("parameter reset cannot be combined with running, rate or burst")
	}
	return a.changeTenant(r, (*queue.Queue[[]byte]).ResetTenantLimits)
}

func (a *Agent) pauseTenant(r *request) error {
	return a.changeTenant(r, (*queue.Queue[[]byte]).PauseTenant)
}

func (a *Agent) resumeTenant(r *request) error {
	return a.changeTenant(r, (*queue.Queue[[]byte]).ResumeTenant)
}

// changeTenant applies change to the request's tenant. The queue must exist, so that a mistyped name is an error.
func (a *Agent) changeTenant(r *request, change func(*queue.Queue[[]byte], context.Context, string) error) error {
	if !r.query.Has("tenant") {
		return errNoTenant
	}
	err := a.useQueue(r.Context(), queueKey{name: r.name, mustExist: true}, func(q *queue.Queue[[]byte]) error {
		return written(change(q, r.Context(), r.query.Get("tenant")))
	})
	if err != nil {
		return err
	}
	return r.write(http.StatusNoContent, "", nil)
}

// tenantList is the response to tenants.
type tenantList struct {
	Tenants []tenantStatus `json:"tenants"`
}

type tenantStatus struct {
	Name      string       `json:"name"`
	Ready     int          `json:"ready"`
	Delayed   int          `json:"delayed"`
	Running   int          `json:"running"`
	Oldest    time.Time    `json:"oldest,omitzero"`
	Limits    tenantLimits `json:"limits"`
	OwnLimits bool         `json:"own_limits"`
	Paused    bool         `json:"paused"`
}

// tenantLimits is [queue.TenantLimits] in JSON.
type tenantLimits struct {
	Running   int     `json:"running"`
	PerSecond float64 `json:"rate"`
	Burst     int     `json:"burst"`
}

func (a *Agent) listTenants(r *request) error {
	return a.useQueue(r.Context(), queueKey{name: r.name, mustExist: true}, func(q *queue.Queue[[]byte]) error {
		tenants, err := q.Tenants(r.Context())
		if err != nil {
			return err
		}
		list := tenantList{Tenants: make([]tenantStatus, 0, len(tenants))}
		for _, t := range tenants {
			list.Tenants = append(list.Tenants, tenantStatus{
				Name: t.Name, Ready: t.Ready, Delayed: t.Delayed, Running: t.Running, Oldest: t.Oldest.UTC(),
				Limits: tenantLimits(t.Limits), OwnLimits: t.OwnLimits, Paused: t.Paused,
			})
		}
		return r.write(http.StatusOK, "application/json", encode(list))
	})
}
