package browser

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/console"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// TestTenants pauses the tenant that fills a queue, searches its jobs, and purges them.
func TestTenants(t *testing.T) {
	const largest = " <b>a&b/%41\r\n\xff"
	long := strings.Repeat("payments", 32)
	ctx, c := t.Context(), servertest.One(t).Client()
	b := tab{t, startBrowser(t), serve(t, c, console.Config{})}
	q := must(queue.Open[string](ctx, c, "exports", queue.WithShards(2)))(b)
	for tenant, jobs := range map[string]int{largest: 4, long: 2, "acme": 1} {
		for range jobs {
			must(q.Enqueue(ctx, "orders.csv", queue.Tenant(tenant)))(b)
		}
	}
	must(q.Enqueue(ctx, "refunds.csv", queue.Tenant("globex"), queue.Delay(time.Hour)))(b)
	require.NoError(t, errors.Join(
		q.SetTenantLimits(ctx, queue.TenantLimits{Running: 3}),
		q.LimitTenant(ctx, "acme", queue.TenantLimits{Running: 10, PerSecond: 2.5, Burst: 20})))

	b.open("queue?name=exports")
	b.click(".tabs [href*=tenants]")
	b.see("#tenants tbody tr:first-child", `" <b>a&b/%41\r\n\xff"`)
	b.confirm("tenant-pause", "Tenant paused.")
	b.see("#tenants tbody tr:first-child", "Resume")
	b.see(".title", "1 paused tenant")
	b.fits("tenants")
	b.save("tenants")

	b.open("queue?name=exports")
	b.see("#wait-causes", "Resume the tenant")
	b.fits("tenants-jobs")
	b.save("tenants-jobs")
	b.click("a.tenant[href*=payments]")
	b.see("#tenant-filter", long)
	b.fits("tenant-filter")

	b.open("queue?name=exports&state=tenants")
	b.click("#tenants .tenant")
	b.see("#tenant-filter", "a&b")
	b.fill("[name=q]", "orders")
	b.click(".search button")
	b.wait("location.search.includes('q=orders') && document.querySelectorAll('tbody tr').length == 4")

	b.open("queue?name=exports&state=tenants")
	b.confirm("tenant-purge", "4 waiting jobs deleted.")
	b.see("#tenants tbody tr:first-child", long)
	require.Equal(t, 3, must(q.Stats(ctx))(b).Ready)
}
