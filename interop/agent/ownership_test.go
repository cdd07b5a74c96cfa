package agent

import (
	"testing"
)

func TestPythonProcessesShareNoConnection(t *testing.T) {
	s := newParallelSite(t, 1)
	p := newPrograms(s.ctx, t, "python")
	p.env = []string{"LATCHKEY_AGENT_TOKEN=secret"}
	p.start(s.agentWithToken("secret").URL, "processes").succeed()
}
