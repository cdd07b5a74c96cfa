package lock

import (
	"context"

	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

const lostMessage = "lock was lost"

var (
	outcomes = []report.Outcome{
		{Err: ErrReleased, Is: hooks.OK}, {Err: ErrHeld, Is: hooks.Busy}, {Err: ErrBroken, Is: hooks.Broken},
		{Err: ErrDeleted, Is: hooks.Deleted}, {Err: ErrDetached, Is: hooks.Detached}, {Err: ErrSkipped, Is: hooks.Busy},
	}
	lockRecipe      = &report.Recipe{Name: hooks.Lock, Lost: lostMessage, Outcomes: outcomes}
	rwRecipe        = &report.Recipe{Name: hooks.RWLock, Lost: lostMessage, Outcomes: outcomes}
	semaphoreRecipe = &report.Recipe{Name: hooks.Semaphore, Lost: lostMessage, Outcomes: outcomes}
)

// observed calls acquire, and reports the wait and the hold to the client's hooks and log. A
// reentrant lock that is acquired again is still one hold. If a hook panics, the caller gets no handle, so the lock is released.
// waits is false for a request, such as TryAcquire.
func (t *target) observed(ctx context.Context, recipe *report.Recipe, waits bool, acquire func(context.Context) (*hold, error)) (*hold, error) {
	begin := recipe.Try
	if waits {
		begin = recipe.Wait
	}
	wait := begin(ctx, t.client, t.title())
	h, err := acquire(ctx)
	if err != nil {
		return nil, wait.End(err)
	}
	acquired := func() {
		_ = wait.End(nil)
		if !h.reported.Swap(true) {
			recipe.Hold(h.claim.Context(), t.client, t.title())
		}
	}
	callback.UndoOnPanic(acquired, func() { _ = h.handle(ctx, t).finish(ctx) })
	return h, nil
}
