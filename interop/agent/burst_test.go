package agent

import (
	"cmp"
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

// Guarantee of agent: Nested locks.
func TestClientsEndADeadlockedBurst(t *testing.T) {
	only := map[string][]string{
		"python":  {"without_block", "passed_on"},
		"asyncio": {"deadlock_inside_lock"},
		"node":    {"deadlock_inside_lock"},
	}
	runBursts(t, burstLimit, []string{"deadlock"}, only)
}

// Guarantee of agent: Nested locks.
func TestClientsEndALargeBurstAtOnce(t *testing.T) {
	runBursts(t, agent.DefaultMaxRequests, []string{"large"}, nil)
}

// Guarantee of agent: Nested locks.
func TestClientsKeepWaitingWithoutADeadlock(t *testing.T) {
	scenarios := []string{"single", "bystander", "ended", "outage", "flapping", "contended", "with_wait", "leading", "leader"}
	only := map[string][]string{
		"python":  {"lost", "forked"},
		"asyncio": {"single_inside_lock", "waiting_inside_lock", "handler"},
		"node":    {"single_inside_lock", "waiting_inside_lock", "handler"},
	}
	runBursts(t, burstLimit, scenarios, only)
}

// Guarantee of agent: Nested locks.
func TestClientsKeepWaitingWhileABurstMakesProgress(t *testing.T) {
	runBursts(t, agent.DefaultMaxRequests, []string{"gaining", "releasing"}, nil)
}

// runBursts runs the scenarios in each language, and those that only one language has. Each has its own process and agent.
// They run at the same time, because they mostly wait.
func runBursts(t *testing.T, limit int, scenarios []string, only map[string][]string) {
	s := newParallelSite(t, 1)
	c := s.lastingClient()
	ctx, cancel := context.WithTimeout(s.ctx, 2*time.Minute)
	defer cancel()
	var running sync.WaitGroup
	defer running.Wait()
	for language, script := range burstScripts {
		for _, scenario := range slices.Concat(scenarios, only[language]) {
			running.Go(func() {
				t.Run(language+"/"+scenario, func(t *testing.T) {
					a := agent.New(c, agent.Config{MaxRequests: limit})
					server := httptest.NewServer(newRefusingAgent(a))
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
//   - full: always refused as busy.
//   - outage: refused as unavailable for refusalTime, with the same text.
//   - flapping: the two in turn.
//   - paced: like busy, but each refusal waits for a request with a new path. So a stall of the cluster, which stops the
//     caller's progress, also stops the refusals.
//   - cut: the response ends after a second.
type refusingAgent struct {
	agent   http.Handler
	newPath chan struct{}

	mu    sync.Mutex
	paths map[string]arrivals
}

// arrivals describes the requests for one path.
type arrivals struct {
	first, last time.Time
	count       int
}

func newRefusingAgent(a http.Handler) *refusingAgent {
	return &refusingAgent{agent: a, newPath: make(chan struct{}), paths: make(map[string]arrivals)}
}

func (a *refusingAgent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	earlier := a.record(r.URL.Path)
	refuses := earlier.last.Sub(earlier.first) < refusalTime
	switch fault := path.Base(r.URL.Path); {
	case fault == "cut":
		ctx, cancel := context.WithTimeout(r.Context(), time.Second)
		defer cancel()
		a.agent.ServeHTTP(w, r.WithContext(ctx))
	case fault == "full":
		refuseBurst(w, "busy", http.StatusTooManyRequests)
	case !refuses:
		a.agent.ServeHTTP(w, r)
	case fault == "outage", fault == "flapping" && earlier.count%2 == 1:
		refuseBurst(w, "unavailable", http.StatusServiceUnavailable)
	case fault == "busy", fault == "flapping", fault == "paced" && a.awaitNewPath():
		refuseBurst(w, "busy", http.StatusTooManyRequests)
	default:
		a.agent.ServeHTTP(w, r)
	}
}

// record counts a request, and returns the earlier ones with its path.
func (a *refusingAgent) record(urlPath string) arrivals {
	a.mu.Lock()
	defer a.mu.Unlock()
	earlier := a.paths[urlPath]
	now := time.Now()
	a.paths[urlPath] = arrivals{first: cmp.Or(earlier.first, now), last: now, count: earlier.count + 1}
	if earlier.count == 0 {
		select {
		case a.newPath <- struct{}{}:
		default:
		}
	}
	return earlier
}

// awaitNewPath reports whether a request with a new path arrives within refusalTime.
func (a *refusingAgent) awaitNewPath() bool {
	select {
	case <-a.newPath:
		return true
	case <-time.After(refusalTime):
		return false
	}
}

func refuseBurst(w http.ResponseWriter, kind string, status int) {
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(status)
	fmt.Fprintf(w, `{"type":"urn:latchkey:%s","status":%d,"detail":"%d requests of this kind are open, which is the agent's limit"}`,
		kind, status, burstLimit)
}
