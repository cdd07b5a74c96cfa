package agent

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/latchkey-go/latchkey/agent"
)

const (
	// burstLimit is LIMIT in the scripts.
	burstLimit = 4
	// refusalTime is longer than each timeout in the scripts.
	refusalTime = 3 * time.Second
)

var burstScripts = map[string]string{
	"python":  "python/tests/burst.py",
	"asyncio": "python/tests/burst_async.py",
	"node":    "node/tests/burst.mjs",
}

func TestClientsEndADeadlockedBurst(t *testing.T) {
	only := map[string][]string{"python": {"without_block", "passed_on"}, "asyncio": {"children"}}
	runBursts(t, burstLimit, []string{"deadlock"}, only)
}

func TestClientsKeepWaitingWithoutADeadlock(t *testing.T) {
	scenarios := []string{"single", "bystander", "ended", "outage", "flapping", "contended", "with_wait", "leading", "leader", "handler"}
	runBursts(t, burstLimit, scenarios, map[string][]string{"python": {"lost", "forked"}})
}

func TestClientsKeepWaitingWhileABurstMakesProgress(t *testing.T) {
	runBursts(t, agent.DefaultMaxRequests, []string{"gaining", "releasing"}, nil)
}

// runBursts runs the scenarios in each language, and those that only one language has. Each has its own process and agent.
// They run at the same time, because they mostly wait.
func runBursts(t *testing.T, limit int, scenarios []string, only map[string][]string) {
	s := newParallelSite(t, 1)
	c := s.lastingClient()
	ctx, cancel := context.WithTimeout(s.ctx, time.Minute)
	defer cancel()
	var running sync.WaitGroup
	defer running.Wait()
	for language, script := range burstScripts {
		for _, scenario := range slices.Concat(scenarios, only[language]) {
			running.Go(func() {
				t.Run(language+"/"+scenario, func(t *testing.T) {
					a := agent.New(c, agent.Config{MaxRequests: limit})
					server := httptest.NewServer(&refusingAgent{agent: a, refusals: make(map[string]refusals)})
					t.Cleanup(func() {
						a.Shutdown(t.Context())
						server.Close()
					})
					p := newPrograms(ctx, t, language)
					p.name = language + "-" + scenario
					p.startScript(server.URL, p.inClients(script), scenario).succeed()
				})
			})
		}
	}
}

// refusingAgent passes requests to an agent. The last segment of a name selects a fault:
//
//   - busy: refused as busy for refusalTime.
//   - outage: refused as unavailable for refusalTime, with the same text.
//   - flapping: the two in turn.
//   - cut: the response ends after a second.
type refusingAgent struct {
	agent http.Handler

	mu       sync.Mutex
	refusals map[string]refusals // by path
}

type refusals struct {
	first, last time.Time
	count       int
}

func (a *refusingAgent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	fault := path.Base(r.URL.Path)
	switch fault {
	case "cut":
		ctx, cancel := context.WithTimeout(r.Context(), time.Second)
		defer cancel()
		r = r.WithContext(ctx)
	case "busy", "outage", "flapping":
		n, refused := a.refuse(r.URL.Path)
		if !refused {
			break
		}
		kind, status := "busy", http.StatusTooManyRequests
		if fault == "outage" || fault == "flapping" && n%2 == 0 {
			kind, status = "unavailable", http.StatusServiceUnavailable
		}
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"type":"urn:latchkey:%s","status":%d,"detail":"%d requests of this kind are open, which is the agent's limit"}`,
			kind, status, burstLimit)
		return
	}
	a.agent.ServeHTTP(w, r)
}

// refuse counts a refusal, unless the earlier ones span refusalTime.
func (a *refusingAgent) refuse(path string) (count int, refused bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	r := a.refusals[path]
	if r.last.Sub(r.first) >= refusalTime {
		return r.count, false
	}
	r.last = time.Now()
	if r.count == 0 {
		r.first = r.last
	}
	r.count++
	a.refusals[path] = r
	return r.count, true
}
