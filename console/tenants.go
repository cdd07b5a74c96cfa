package console

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// tenantsTab is the parameter "state" of a queue's tab Tenants.
const tenantsTab = "tenants"

// tenantLabel returns a tenant's name as pages show it. A name is quoted if it could otherwise look like another one.
func tenantLabel(name string) string {
	quoted := strconv.Quote(name)
	if quoted == `"`+name+`"` && name == strings.TrimSpace(name) {
		return name
	}
	return quoted
}

// tenantRow is a tenant as its row shows it.
type tenantRow struct {
	queue.TenantStats
	Waited string // by its oldest job, when the tenants were read
}

func (t tenantRow) jobs() int { return t.Ready + t.Delayed + t.Running }

// LimitsInWords describes the limits that apply to the tenant.
func (t tenantRow) LimitsInWords() string {
	var parts []string
	if t.Limits.Running > 0 {
		parts = append(parts, count(t.Limits.Running)+" at once")
	}
	if t.Limits.PerSecond > 0 {
		parts = append(parts, strconv.FormatFloat(t.Limits.PerSecond, 'g', 6, 64)+" a second")
	}
	if t.Limits.Burst > 1 {
		parts = append(parts, "bursts of "+count(t.Limits.Burst))
	}
	return cmp.Or(strings.Join(parts, ", "), "none")
}

// tenantCensus is one reading of a queue's tenants.
type tenantCensus struct {
	rows []tenantRow // the largest first
	Read time.Time
	Err  error // why there are no rows
}

func countTenants(ctx context.Context, q *rawQueue) tenantCensus {
	tenants, err := q.Tenants(ctx)
	out := tenantCensus{Read: time.Now(), Err: err}
	for _, t := range tenants {
		row := tenantRow{TenantStats: t, Waited: "–"}
		if !t.Oldest.IsZero() {
			row.Waited = span(out.Read.Sub(t.Oldest))
		}
		out.rows = append(out.rows, row)
	}
	slices.SortStableFunc(out.rows, func(a, b tenantRow) int { return cmp.Compare(b.jobs(), a.jobs()) })
	return out
}

// tenantList is one page of a census.
type tenantList struct {
	tenantCensus
	listing[tenantRow]
	OnlyPaused bool
}

// listTenants returns the page of tenants that r asks for.
func (v *visitor) listTenants(ctx context.Context, q *rawQueue, r request) (tenantList, error) {
	census, err := v.tenantCensuses.get(ctx, censusKey{r.epoch, q.Created(), q.Name()}, func() tenantCensus {
		ctx, cancel := context.WithTimeout(v.ctx, pageTimeout)
		defer cancel()
		return countTenants(ctx, q)
	})
	if err != nil {
		return tenantList{}, err
	}
	out := tenantList{tenantCensus: census, OnlyPaused: r.Get("show") == "paused"}
	var rows []tenantRow
	for _, t := range census.rows {
		switch {
		case out.OnlyPaused && !t.Paused:
		case t.Name == r.Get("q"): // a short name is a part of many others
			rows = slices.Insert(rows, 0, t)
		default:
			rows = append(rows, t)
		}
	}
	out.listing = paginate(r, rows, func(t tenantRow) string { return tenantLabel(t.Name) })
	return out, nil
}

// rereadTenants makes the tab Tenants read them again, if r is for that tab.
func (v *visitor) rereadTenants(r request) {
	if r.Get("state") == tenantsTab {
		v.tenantCensuses.forget(r.Get("name"))
		v.views.Forget()
	}
}

// ShowsTenants reports whether the page has the tab Tenants, and the filter for a tenant.
func (p queuePage) ShowsTenants() bool {
	return p.HasTenants || p.PausedTenants > 0 || p.State == tenantsTab
}
