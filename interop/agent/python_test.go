package agent

import "testing"

func TestAsyncAgentHasTheCallsOfAgent(t *testing.T) {
	t.Parallel()
	newPrograms(t.Context(), t, "asyncio").start("unix://unused.sock", "signatures").succeed()
}

func TestPythonParts(t *testing.T) {
	t.Parallel()
	newPrograms(t.Context(), t, "python").start("unix://unused.sock", "parts").succeed()
}

func TestPythonCallsSurviveSignalHandlers(t *testing.T) {
	s := newParallelSite(t, 1)
	newPrograms(s.ctx, t, "python").start(s.agent(longTTL).URL, "interrupts").succeed()
}
