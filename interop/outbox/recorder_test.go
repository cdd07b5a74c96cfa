package outbox_test

import (
	"context"
	"slices"
	"sync"

	"github.com/latchkey-go/latchkey/client/hooks"
)

// events is a list that goroutines share.
type events[T any] struct {
	mu   sync.Mutex
	list []T
}

func (e *events[T]) add(event T) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.list = append(e.list, event)
}

func (e *events[T]) all() []T {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.list)
}

// traceKey is the key of a string in a context, which the hooks put into traceHeader as a tracer would.
type traceKey struct{}

const traceHeader = "traceparent"

// hookRecorder records what a client reports to its hooks.
type hookRecorder struct {
	sends    events[hooks.Outcome]
	troubles events[hooks.Outcome] // only those of outboxes
	drops    events[hooks.Drop]
	backlogs events[hooks.Backlog]
}

func (h *hookRecorder) set() hooks.Set {
	return hooks.Set{Begin: h.begin, Trouble: h.trouble, Drop: h.drops.add, Backlog: h.backlogs.add}
}

func (h *hookRecorder) begin(ctx context.Context, activity hooks.Activity) (context.Context, func(hooks.Result)) {
	if activity.Kind != hooks.Send {
		return ctx, nil
	}
	if trace, ok := ctx.Value(traceKey{}).(string); ok {
		activity.Header[traceHeader] = trace
	}
	return ctx, func(result hooks.Result) { h.sends.add(result.Outcome) }
}

func (h *hookRecorder) trouble(recipe hooks.Recipe, _ string, cause hooks.Result) {
	if recipe == hooks.Outbox {
		h.troubles.add(cause.Outcome)
	}
}

// dropped returns how many rows of an outbox were dropped for a reason.
func (h *hookRecorder) dropped(name string, reason hooks.Outcome) (n int) {
	for _, drop := range h.drops.all() {
		if drop.Recipe == hooks.Outbox && drop.Name == name && drop.Reason == reason {
			n += int(drop.Count)
		}
	}
	return n
}

// awaitTrouble waits until a relay has reported a failed round to the hooks and to the log.
func (r *rig) awaitTrouble(cause hooks.Outcome) {
	r.Helper()
	r.await("the relay reports "+string(cause), func() bool { return slices.Contains(r.hooks.troubles.all(), cause) })
	r.awaitLog(logCannotRelay)
}
