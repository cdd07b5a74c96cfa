package agent

import "testing"

func TestHandlerThatReturnsAFutureCompletesItsWorkWithOneWarning(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	p := newPrograms(s.ctx, t, "python")
	for _, scenario := range []string{"future_of_job", "future_of_message"} { // each process warns once
		p.start(a.URL, scenario).succeed()
	}
}

func TestAsyncAgentHasTheCallsOfAgent(t *testing.T) {
	t.Parallel()
	newPrograms(t.Context(), t, "asyncio").start("unix://unused.sock", "signatures").succeed()
}
