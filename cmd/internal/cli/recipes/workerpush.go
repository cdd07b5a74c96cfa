package recipes

import (
	"context"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/push"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
)

// probePauses separate the connections to a handler that is down.
var probePauses = backoff.Policy{Min: 100 * time.Millisecond, Max: 2 * time.Second}

// post makes a task's request when the breaker allows it. If the breaker is open, the worker leaves after its last
// request has ended, so that a pause aborts none. Until then other tasks wait here.
func (w *worker) post(ctx, handler context.Context, joined membership, t task) error {
	waiting, stop := ctxjoin.WithCancel(ctx, joined.ctx)
	defer stop()
	w.leaveIfPaused(joined) // it may have left and joined for another reason meanwhile
	defer w.leaveIfPaused(joined)
	return w.breaker.Do(waiting, t.ID, func(waited bool) error {
		if _, own := handler.Deadline(); own && waited { // the wait has used a part of its timeout
			return push.ErrNotSent
		}
		ctx, cancel := w.withTimeout(ctx, handler, t)
		defer cancel()
		return w.endpoint.Post(ctx, t.Event)
	})
}

func (w *worker) leaveIfPaused(joined membership) {
	if pause := w.breaker.Idle(); pause != nil {
		joined.leave(pause)
	}
}

// awaitPause reports a pause, and waits until it is over and the handler is up. It returns false if ctx ends first.
func (w *worker) awaitPause(ctx context.Context, pause *push.Pause) bool {
	rest := max(0, time.Until(pause.Until))
	if ctx.Err() == nil {
		fmt.Fprintf(w.errOut, "latchkey: %s; this worker takes no %ss for %v\n", cmdutil.MessageOf(pause), w.noun, rest.Round(100*time.Millisecond))
	}
	return backoff.Sleep(ctx, rest) && w.awaitReachable(ctx)
}

// awaitReachable returns at once if the handler is up, and is otherwise awaitHandler.
func (w *worker) awaitReachable(ctx context.Context) bool {
	down := w.endpoint.Probe(ctx)
	return down == nil || w.awaitHandler(ctx, down)
}

// awaitHandler reports why the handler is down, and waits until it is up. It returns false if ctx ends first.
func (w *worker) awaitHandler(ctx context.Context, down error) bool {
	if ctx.Err() == nil {
		fmt.Fprintf(w.errOut, "latchkey: %s; this worker takes no %ss until it is back\n", cmdutil.MessageOf(down), w.noun)
	}
	for n := 0; probePauses.Wait(ctx, n); n++ {
		if w.endpoint.Probe(ctx) == nil {
			fmt.Fprintln(w.errOut, "latchkey: handler is reachable again")
			return true
		}
	}
	return false
}
