package agent

import (
	"testing"

	"github.com/stretchr/testify/require"
)

const stillRunning = "still running"

// sendLostDelivery sends a delivery and its loss in one message.
func (s *scriptedStream) sendLostDelivery(work frame) {
	grant := s.grant(work)
	s.sendAfterPong(grant, frame{Event: "lost", N: grant.N, Cause: shuttingDown})
}

func TestClientsReportNoRunningHandlerBeforeItBegins(t *testing.T) {
	t.Parallel()
	eachScripted(t, func(p *programs) {
		var work frame
		s := &stepper{programs: p}
		s.startWith("job", func(stream *scriptedStream, order frame) bool {
			switch {
			case order.Do == "work":
				work = order
				stream.sendLostDelivery(work)
			case order.isVerdict() && order.N == -1: // it frees the slot
				stream.execute(work)
			}
			return order.Do == "work"
		})
		s.caller.expect("begun")
		s.expectCompletion()
		require.NotContains(p.t, s.logged(), stillRunning)
	})
}

func TestNodeReportsNoRunningCallbackAfterAnAbort(t *testing.T) {
	t.Parallel()
	var work frame
	s := &stepper{programs: newPrograms(t.Context(), t, "node")}
	s.startWith("aborted", func(stream *scriptedStream, order frame) bool {
		switch {
		case order.Do == "work":
			work = order
			return true
		case order.Do == "release" && order.N == work.N:
			stream.sendLostDelivery(work) // it has crossed the withdrawal
		}
		return false
	})
	s.await("no order arrives", func() bool { return s.agent.count("work") > 0 })
	s.command("abort", clockStep{}).expect("finished").succeed()
	require.NotContains(t, s.logged(), stillRunning)
}

func TestPythonReportsALossInTheBackground(t *testing.T) {
	t.Parallel()
	for _, scenario := range []string{"preempted", "failing_clock"} {
		t.Run(scenario, func(t *testing.T) {
			p := newPrograms(t.Context(), t, "python")
			a := p.scriptedAgent(steppedPromise, silentAfterGrant)
			p.startScript(a.url, p.inClients("python/tests/watchdog.py"), scenario).succeed()
		})
	}
}
