package admin

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
)

// quietPeriod is how long a stopping agent waits for another request. Its application usually gets the signal at the same
// time, and still has requests of its own to finish.
const quietPeriod = 2 * time.Second

// activity follows the requests that a stopping agent still serves. Probes and the refused retries of idle workers do not
// count, because they never end.
type activity struct {
	handler http.Handler

	mu   sync.Mutex // protects what follows
	open int
	last time.Time // when one last began or ended
}

func (a *activity) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch route, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/v1/"), "/"); route {
	case "enqueue", "publish", "cancel", "complete", "fail", "release":
		a.add(1)
		defer a.add(-1)
	}
	a.handler.ServeHTTP(w, r)
}

func (a *activity) add(requests int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open += requests
	a.last = time.Now()
}

// awaitQuiet returns after quietPeriod without a request, counted from now at the earliest, or when ctx ends.
func (a *activity) awaitQuiet(ctx context.Context) {
	for left := quietPeriod; left > 0 && backoff.Sleep(ctx, left); {
		left = a.untilQuiet()
	}
}

func (a *activity) untilQuiet() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.open > 0 {
		return quietPeriod
	}
	return time.Until(a.last.Add(quietPeriod))
}
