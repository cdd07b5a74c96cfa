package agent

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	lostLine     = `{"event":"lost","cause":"the agent is shutting down"}` + "\n"
	stillRunning = "still running"
)

func TestClientsReportNoRunningHandlerBeforeItBegins(t *testing.T) {
	t.Parallel()
	eachLanguage(&site{t: t, ctx: t.Context()}, func(p *programs) {
		s := &stepper{programs: p}
		var requests atomic.Int64
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if requests.Add(1) > 1 {
				s.ServeHTTP(w, r)
				return
			}
			fmt.Fprint(w, heldLine(time.Now(), time.Millisecond, ""), lostLine)
		}))
		p.t.Cleanup(server.Close)
		s.caller = p.startSteps(server.URL, "job").expect("begun")
		s.expectCompletion()
		require.Contains(p.t, p.logged(), "no longer held")
		require.NotContains(p.t, p.logged(), stillRunning)
	})
}

func TestNodeReportsNoRunningCallbackAfterAnAbort(t *testing.T) {
	t.Parallel()
	s := &stepper{programs: newPrograms(t.Context(), t, "node")}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if asksForTime(r) || !strings.HasPrefix(r.URL.Path, "/v1/take/") {
			s.ServeHTTP(w, r)
			return
		}
		s.holds.Add(1)
		<-r.Context().Done() // the caller has closed its sending half
		fmt.Fprint(w, heldLine(time.Now(), steppedPromise, ""), lostLine)
	}))
	t.Cleanup(server.Close)
	s.caller = s.startSteps(server.URL, "aborted")
	s.await("no request arrives", func() bool { return s.holds.Load() > 0 })
	s.command("abort", clockStep{}).expect("finished").succeed()
	require.NotContains(t, s.logged(), stillRunning)
}

func TestPythonWatchdogReportsALoss(t *testing.T) {
	t.Parallel()
	for _, scenario := range []string{"preempted", "failing_clock"} {
		t.Run(scenario, func(t *testing.T) {
			s := &stepper{programs: newPrograms(t.Context(), t, "python")}
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if asksForTime(r) || !strings.HasPrefix(r.URL.Path, "/v1/lock/") {
					s.ServeHTTP(w, r)
					return
				}
				fmt.Fprint(w, heldLine(time.Now(), steppedPromise, ""))
				_ = http.NewResponseController(w).Flush()
				<-r.Context().Done()
			}))
			t.Cleanup(server.Close)
			s.startScript(server.URL, s.inClients("python/tests/watchdog.py"), scenario).succeed()
		})
	}
}
