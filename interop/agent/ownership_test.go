package agent

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Guarantee of agent: Python processes.
func TestPythonProcessesShareNoConnection(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agentWithToken("secret")
	eachPython(s, func(p *programs) {
		p.env = []string{"LATCHKEY_AGENT_TOKEN=secret"}
		p.start(a.URL, "processes").succeed()
	})
}

// Guarantee of agent: Python processes.
func TestPythonHoldIsEnteredOnce(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	eachPython(s, func(p *programs) { p.start(a.URL, "entered").succeed() })
}

// Guarantee of agent: Python processes.
func TestSecondEntryLeavesALostHoldItsStopTime(t *testing.T) {
	t.Parallel()
	eachPython(&site{t: t, ctx: t.Context()}, func(p *programs) {
		a := p.scriptedAgent(promise, silentAfterGrant)
		p.start(a.url, "entered_after_loss").succeed()
		require.Zero(p.t, a.count("release"), "the lock was released while the first block runs")
	})
}
