package queue_test

import (
	"math"
	"math/rand/v2"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// tenantNames are those of a world's jobs. The first may have limits of its own.
var tenantNames = []string{"ann", "bob", "\xff/\n"}

// tenantSetup has the limits that a world stores before its first job. Each is nil if it is not stored.
type tenantSetup struct{ all, own *queue.TenantLimits }

func (s tenantSetup) limitsOf(name string) queue.TenantLimits {
	switch {
	case name == tenantNames[0] && s.own != nil:
		return *s.own
	case name != "" && s.all != nil:
		return *s.all
	}
	return queue.TenantLimits{}
}

func drawLimits(r *rand.Rand) *queue.TenantLimits {
	if r.IntN(2) == 0 {
		return nil
	}
	l := &queue.TenantLimits{Running: []int{0, 1, 1, 2, math.MaxInt}[r.IntN(5)], PerSecond: []float64{0, 0, 1, 3, math.Inf(1)}[r.IntN(5)]}
	if l.PerSecond > 0 {
		l.Burst = r.IntN(3)
	}
	return l
}

func (w *world) drawTenantLimits() {
	w.tenants = tenantSetup{all: drawLimits(w.rand), own: drawLimits(w.rand)}
}

func (w *world) storeTenantLimits(p *process) {
	if all := w.tenants.all; all != nil {
		require.NoError(w.t, p.SetTenantLimits(w.t.Context(), *all))
	}
	if own := w.tenants.own; own != nil {
		require.NoError(w.t, p.LimitTenant(w.t.Context(), tenantNames[0], *own))
	}
}

// checkTenantLimits checks each tenant's calls. After a Reshard its new home starts to count again.
func (w *world) checkTenantLimits() {
	byTenant := make(map[string][]*callRecord)
	for _, j := range w.order {
		byTenant[j.tenant] = append(byTenant[j.tenant], j.calls...)
	}
	homes := 1 + w.count("reshards")
	for name, calls := range byTenant {
		l := w.tenants.limitsOf(name)
		w.expect(l.Running == 0 || (overlap(calls)-1)/homes < l.Running, "tenant %q ran %d jobs at once with %+v", name, overlap(calls), l)
		if !math.IsInf(l.PerSecond, 1) {
			// The rate counts claims, which precede their starts by up to half a second.
			allowed := rate{perSecond: l.PerSecond, burst: homes*max(1, l.Burst) + int(l.PerSecond/2)}
			w.expect(allowed.allows(calls, false), "tenant %q has exceeded %+v", name, l)
		}
	}
}
