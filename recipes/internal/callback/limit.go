package callback

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"
)

const (
	// runningMax is how many calls of a Limited function may run at once.
	runningMax = 8
	// notifyTimeout is how long a Notifier waits for its function.
	notifyTimeout = time.Second
)

// Limited returns a function that calls f as in [Within], with a timeout. A call
// that has timed out does not hold up the next one, but once 8 are still running,
// further calls fail at once, so that goroutines do not pile up.
func Limited[T any](timeout time.Duration, f func(context.Context, T) error) func(context.Context, T) error {
	var running atomic.Int32
	late := fmt.Errorf("function did not return within %v: %w", timeout, context.DeadlineExceeded)
	return func(ctx context.Context, arg T) error {
		if running.Add(1) > runningMax {
			running.Add(-1)
			return fmt.Errorf("%d earlier calls are still running: %w", runningMax, late)
		}
		ctx, cancel := context.WithTimeoutCause(ctx, timeout, late)
		defer cancel()
		return Within(ctx, func(ctx context.Context) error {
			defer running.Add(-1)
			return f(ctx, arg)
		})
	}
}

// Notifier returns a function that passes an error to the user's OnTrouble function
// f, which may be nil. It waits for f for at most a second, or until ctx ends, and
// logs a call that hangs or panics.
func Notifier(log *slog.Logger, f func(error)) func(ctx context.Context, trouble error) {
	if f == nil {
		return func(context.Context, error) {}
	}
	call := Limited(notifyTimeout, func(_ context.Context, trouble error) error {
		Notify(log, "OnTrouble", func() { f(trouble) }) // here, because the panic may come after the wait has ended
		return nil
	})
	return func(ctx context.Context, trouble error) {
		if err := call(ctx, trouble); err != nil && ctx.Err() == nil {
			log.Error("OnTrouble function failed", "error", err, "trouble", trouble)
		}
	}
}
