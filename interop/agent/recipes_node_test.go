package agent

import (
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/barrier"
)

// startNodeRecipe starts a scenario of the script clients/node/tests/recipes_SCRIPT.mjs, whose name is the scenario's.
func startNodeRecipe(t *testing.T, s *site, url, script, scenario string) *caller {
	p := newPrograms(s.ctx, t, "node")
	p.name = scenario
	return p.startScript(url, p.inClients("node/tests/recipes_"+script+".mjs"), scenario)
}

func TestNodeRecipes(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	var running sync.WaitGroup
	defer running.Wait()
	for script, scenarios := range map[string][]string{
		"holds":   {"locks", "rates", "barriers", "brokenBarriers"},
		"batches": {"succeeding", "failing", "resuming", "unawaited", "methods", "inHandler", "inCanceledHandler", "mistaken"},
		"jobs": {
			"snoozing", "timeouts", "canceled", "chaining", "progress", "watching", "collecting", "collectingLostJobs",
			"collectingOutcomesOfLostJobs", "collectingUntilLost", "collectingUntilBatchIsLost", "collectingBehindAHungCall", "replacing",
			"collectingWhileBusy", "collectingConcurrently", "bulk", "listing", "tenants", "cron",
		},
	} {
		running.Go(func() {
			for _, scenario := range scenarios {
				t.Run(scenario, func(t *testing.T) { startNodeRecipe(t, s, a.URL, script, scenario).succeed() })
			}
		})
	}
}

func TestNodeHoldsHaveTheirTTL(t *testing.T) {
	s := newParallelSite(t, 1)
	holder := startNodeRecipe(t, s, s.agent(longTTL).URL, "holds", "ttl").expect("holding")
	c := s.lastingClient()
	leases, err := c.Leases(s.ctx)
	require.NoError(t, err)
	var ttls []time.Duration
	for _, id := range leases {
		lease, err := c.TimeToLive(s.ctx, id)
		require.NoError(t, err)
		ttls = append(ttls, lease.Granted)
	}
	require.Subset(t, ttls, []time.Duration{77 * time.Second, 88 * time.Second})
	require.NoError(t, holder.in.Close())
	holder.succeed()
}

func TestNodeWaitsAtAGate(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	gate := barrier.NewGate(s.lastingClient(), "gate")
	require.NoError(t, gate.Hold(s.ctx))
	waiter := startNodeRecipe(t, s, a.URL, "holds", "gate").expect("waiting")
	require.NoError(t, gate.Open(s.ctx))
	waiter.succeed()
}

func TestNodeCallsOutlastARestart(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent("--ttl=2s") // the next agent waits that long for the cron entry
	c := startNodeRecipe(t, s, a.URL, "outages", "lasting").expect("ready")
	a.Kill()
	require.NoError(t, a.Start(s.ctx))
	require.NoError(t, c.in.Close())
	c.succeed()
}

func TestNodeEnqueuesManyJobsOnceThroughARestart(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	for _, scenario := range []string{"bulk", "bulkGivingUp"} {
		producer := startNodeRecipe(t, s, a.URL, "outages", scenario).expect("ready")
		a.Kill()
		if scenario == "bulkGivingUp" {
			producer.expect("failed")
		}
		require.NoError(t, a.Start(s.ctx))
		require.True(t, producer.lines.Scan())
		require.Equal(t, producer.number(producer.lines.Text()), s.countJobs(s.lastingClient(), scenario))
		producer.succeed()
	}
}

func TestNodeHandlesCollectedJobsInADrain(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	worker := startNodeRecipe(t, s, a.URL, "outages", "draining").expect("ready")
	require.NoError(t, a.Signal(syscall.SIGTERM))
	worker.expect("handled 1").succeed()
	require.NoError(t, a.Wait())
	require.Equal(t, 1, s.countJobs(s.lastingClient(), "draining"))
}
