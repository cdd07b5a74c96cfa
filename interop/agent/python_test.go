package agent

import "testing"

func TestAsyncAgentHasTheCallsOfAgent(t *testing.T) {
	t.Parallel()
	newPrograms(t.Context(), t, "asyncio").start("unix://unused.sock", "signatures").succeed()
}
