// Package quiet tells a stopping agent when its callers no longer need it. Its application usually gets the signal at the
// same time, and still has requests of its own to finish.
package quiet

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
)

// period is how long a stopping agent waits for another request.
const period = 2 * time.Second

// Tracker is a handler that follows the requests which a stopping agent still serves. Probes and the refused retries of
// idle workers do not count, because they never end.
type Tracker struct {
	Handler http.Handler

	mu      sync.Mutex // protects what follows
	open    int
	last    time.Time // when one last began or ended
	streams int
}

type contextKey struct{}

// ServeHTTP passes a request on. The context of a stream's request works with [Count].
func (t *Tracker) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	route, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/v1/"), "/")
	if route == "stream" {
		t.addStreams(1)
		defer t.addStreams(-1)
		r = r.WithContext(context.WithValue(r.Context(), contextKey{}, t))
	}
	defer t.count(route)()
	t.Handler.ServeHTTP(w, r)
}

// Count counts a request that has arrived on the stream of ctx, until end is called.
func Count(ctx context.Context, route string) (end func()) {
	t, ok := ctx.Value(contextKey{}).(*Tracker)
	if !ok {
		return func() {}
	}
	return t.count(route)
}

func (t *Tracker) count(route string) (end func()) {
	switch route {
	case "add", "enqueue", "enqueue-many", "batch-add", "publish", "cancel", "complete", "fail", "snooze", "release", "seal":
		t.add(1)
		return func() { t.add(-1) }
	}
	return func() {}
}

func (t *Tracker) add(requests int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open += requests
	t.last = time.Now()
}

func (t *Tracker) addStreams(n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.streams += n
}

// AwaitQuiet returns after two seconds without a request, counted from now at the earliest, or when ctx ends.
func (t *Tracker) AwaitQuiet(ctx context.Context) {
	for left := period; left > 0 && backoff.Sleep(ctx, left); {
		left = t.untilQuiet()
	}
}

func (t *Tracker) untilQuiet() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.open > 0 {
		return period
	}
	return time.Until(t.last.Add(period))
}

// streamsPoll separates two looks of AwaitStreams.
const streamsPoll = 5 * time.Millisecond

// AwaitStreams returns when no stream is open, or ctx ends. [http.Server.Shutdown] does not wait for streams.
func (t *Tracker) AwaitStreams(ctx context.Context) {
	for t.hasStreams() {
		if !backoff.Sleep(ctx, streamsPoll) {
			return
		}
	}
}

func (t *Tracker) hasStreams() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.streams > 0
}
