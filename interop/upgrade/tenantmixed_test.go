package upgrade_test

import (
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// A service of 0.8.0 with WithGroupLimit(3) moves to tenants under load, in the two deploys of docs/upgrade.md. The ledger
// checks every start: no job runs twice at once, and no group or tenant exceeds its limit.
func TestGroupLimitBecomesTenantLimit(t *testing.T) {
	t.Parallel()
	r := newExportRig(t)

	// The released service has a backlog, and jobs that are running, delayed and waiting for a retry.
	oldProducer := r.launch("produce")
	oldWorkers := []*releasedProcess{r.launch("work", r.ledgerURL), r.launch("work", r.ledgerURL)}
	r.storeBacklog(oldProducer.enqueue)
	r.client, r.queue = r.open() // the release has created the queue
	r.awaitStats("both workers", func(s queue.Stats) bool { return len(s.Workers) == len(oldWorkers) })
	stopOldLoad := r.load(oldProducer.enqueue)
	r.awaitMore("done by released workers")

	// The first deploy replaces one process at a time, and keeps Group.
	stopFirstWorker := r.startCurrentWorker("the first worker")
	stopGroupLoad := r.load(r.currentProducer(queue.Group))
	r.awaitMore("done for groups")
	oldWorkers[0].stop()
	r.awaitMore("done by the first worker")
	r.requireTenantsRefused(oldWorkers[1].pid)
	stopSecondWorker := r.startCurrentWorker("the second worker")
	r.awaitMore("done for groups")
	oldWorkers[1].stop()
	r.ledger.limitGroups(1)
	r.logBacklog()
	r.awaitMore("done for groups")
	stopOldLoad() // the producer stays, as one that was forgotten

	// The second deploy sets the limit, and replaces Group with Tenant. Stored groups run beside the tenants.
	require.NoError(t, r.queue.SetTenantLimits(r.ctx, queue.TenantLimits{Running: exportLimit}))
	tenantProducer := r.currentProducer(queue.Tenant)
	stopTenantLoad := r.load(tenantProducer)
	r.awaitMore("done for tenants")
	stopGroupLoad()
	r.requireTenantReachesLimit(tenantProducer)
	stopTenantLoad()

	r.awaitLedger("all jobs", r.ledger.allFinished)
	r.awaitStats("an empty queue", func(s queue.Stats) bool { return s.Ready+s.Delayed+s.Running+s.Dead == 0 })
	stopFirstWorker()
	stopSecondWorker()
	r.requireReleaseRefusesQueue(oldProducer)
}

// So many jobs of the backlog wait for parkedTime after a failure, and as many from the start. That time is also in
// testdata/groupprogram. It outlasts the first deploy, unless the machine is very busy.
const (
	parkedExports = 4
	parkedTime    = 3 * time.Second
)

// storeBacklog gives the customer "stuck" a backlog that no released worker gets through, and the customer "late" jobs
// that only current workers finish. The jobs that must start come first, because 0.8.0 can starve them beside a backlog.
func (r *exportRig) storeBacklog(p exportProducer) {
	for range exportLimit {
		require.NoError(r, r.send(p, "stuck", hangingExport, 0))
	}
	r.await("running hanging", exportLimit)
	for range parkedExports {
		require.NoError(r, r.send(p, "late", parkedExport, 0))
	}
	r.await("failed parked", parkedExports)
	for range parkedExports {
		require.NoError(r, r.send(p, "late", plainExport, parkedTime))
	}
	for range 20 {
		require.NoError(r, r.send(p, "stuck", failingExport, 0))
	}
	for n := range 100 {
		require.NoError(r, r.send(p, "stuck", plainExport, 0))
		require.NoError(r, r.sendNth(p, n))
	}
}

func (r *exportRig) logBacklog() {
	stats, err := r.queue.Stats(r.ctx)
	require.NoError(r, err)
	r.Logf("the released workers leave %d ready and %d delayed jobs", stats.Ready, stats.Delayed)
}

// requireTenantReachesLimit keeps a tenant at its limit, with more jobs waiting, while the others go on.
func (r *exportRig) requireTenantReachesLimit(p exportProducer) {
	for range 3 * exportLimit {
		require.NoError(r, r.send(p, "busy", gatedExport, 0))
	}
	r.await("running tenant busy", exportLimit)
	r.awaitMore("done for tenants")
	close(r.gate)
}

// requireTenantsRefused tries to begin the second deploy beside a released worker.
func (r *exportRig) requireTenantsRefused(pid int) {
	host, err := os.Hostname()
	require.NoError(r, err)
	config := layout.QueuePrefix(exportQueue) + layout.QueueConfig
	before, err := r.client.Get(r.ctx, config)
	require.NoError(r, err)
	require.Len(r, before.KVs, 1)

	const job = "plain/too-early"
	for call, err := range map[string]error{
		"Enqueue":         r.currentProducer(queue.Tenant)("early", job, 0),
		"SetTenantLimits": r.queue.SetTenantLimits(r.ctx, queue.TenantLimits{Running: exportLimit}),
		"LimitTenant":     r.queue.LimitTenant(r.ctx, "early", queue.TenantLimits{Running: 1}),
	} {
		require.ErrorIs(r, err, queue.ErrMismatch, call)
		require.ErrorContains(r, err, host, call)
		require.ErrorContains(r, err, fmt.Sprint("process ", pid), call)
	}

	after, err := r.client.Get(r.ctx, config)
	require.NoError(r, err)
	require.Equal(r, before.KVs, after.KVs)
	items, err := r.client.Get(r.ctx, layout.QueuePrefix(exportQueue)+layout.QueueItems, client.Prefix())
	require.NoError(r, err)
	require.NotEmpty(r, items.KVs)
	for _, item := range items.KVs {
		require.NotContains(r, string(item.Value), job)
	}
}

// requireReleaseRefusesQueue uses the idle queue with new processes of the release, and with a producer that opened it
// before it had tenants.
func (r *exportRig) requireReleaseRefusesQueue(producer *releasedProcess) {
	const refusal, first, last = "unsupported configuration", "before-refusals", "after-refusals"
	_, err := r.client.Put(r.ctx, first, nil)
	require.NoError(r, err)
	began := r.client.Seen()

	require.ErrorContains(r, producer.enqueue("customer-0", "plain/too-late", 0), refusal)
	for _, args := range [][]string{{r.endpoint, "produce"}, {r.endpoint, "work", r.ledgerURL}} {
		out, err := exec.CommandContext(r.ctx, r.released, args...).CombinedOutput()
		require.Error(r, err, args)
		require.Contains(r, string(out), refusal, args)
	}

	_, err = r.client.Put(r.ctx, last, nil)
	require.NoError(r, err)
	var written []string
	for event, err := range r.client.Watch(r.ctx, "", client.Prefix(), client.FromRevision(began+1), client.WithoutDeletes()) {
		require.NoError(r, err)
		if event.KV.Key == last {
			break
		}
		written = append(written, event.KV.Key)
	}
	require.Empty(r, written)
}
