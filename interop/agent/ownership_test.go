package agent

import (
	"net/http"
	"testing"
)

func TestPythonProcessesShareNoConnection(t *testing.T) {
	s := newParallelSite(t, 1)
	p := newPrograms(s.ctx, t, "python")
	p.env = []string{"LATCHKEY_AGENT_TOKEN=secret"}
	p.start(s.agentWithToken("secret").URL, "processes").succeed()
}

func TestPythonHoldIsEnteredOnce(t *testing.T) {
	s := newParallelSite(t, 1)
	newPrograms(s.ctx, t, "python").start(s.agent(longTTL).URL, "entered").succeed()
}

func TestSecondEntryLeavesALostHoldItsStopTime(t *testing.T) {
	t.Parallel()
	p := newPrograms(t.Context(), t, "python")
	url := p.scriptedAgent(promise, "", func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("%s was sent while the first block runs", r.URL.Path)
	})
	p.start(url, "entered_after_loss").succeed()
}
