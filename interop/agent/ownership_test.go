package agent

import (
	"net/http"
	"testing"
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
		url := p.scriptedAgent(promise, "", func(_ http.ResponseWriter, r *http.Request) {
			p.t.Errorf("%s was sent while the first block runs", r.URL.Path)
		})
		p.start(url, "entered_after_loss").succeed()
	})
}
