package retry

import (
	"context"
	"errors"
	"iter"

	"github.com/latchkey-go/latchkey/client"
)

// Wait calls an exported wait that ctx limits, and makes its timeout say whether the cluster was available. Every exported
// wait goes through Wait, [Stream] or report.Recipe.Wait; see [client.Wait].
func Wait(ctx context.Context, c *client.Client, wait func() error) error {
	w := c.BeginWait(ctx)
	return w.End(wait())
}

// WaitFor is [Wait] for a call with a result.
func WaitFor[T any](ctx context.Context, c *client.Client, wait func() (T, error)) (T, error) {
	w := c.BeginWait(ctx)
	result, err := wait()
	return result, w.End(err)
}

// Stream is [Wait] for each loop over seq.
func Stream[T any](ctx context.Context, c *client.Client, seq iter.Seq2[T, error]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		w := c.BeginWait(ctx)
		defer func() { _ = w.End(nil) }()
		seq(func(v T, err error) bool {
			if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) { // another error may not end the loop
				err = w.End(err)
			}
			return yield(v, err)
		})
	}
}
