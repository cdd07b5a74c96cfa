package retry

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
)

// MaxRefusalPause is the longest pause of Always after a permanent error.
const MaxRefusalPause = 5 * time.Second

var refusalPauses = backoff.Policy{Min: 100 * time.Millisecond, Max: MaxRefusalPause}

// Always is [Loop] for background work that has no caller to return an error to,
// such as a cache. It also repeats attempt after a permanent error, with longer
// pauses, because an operator may grant the missing permission. It ends when attempt
// returns nil or client.ErrClosed, or ctx ends.
func Always(ctx context.Context, trouble func(error), attempt func() error) error {
	for n := 0; ; n++ {
		start := time.Now()
		err := Loop(ctx, trouble, attempt)
		if err == nil || ctx.Err() != nil || errors.Is(err, client.ErrClosed) {
			return err
		}
		if trouble != nil {
			trouble(err)
		}
		if time.Since(start) >= steady {
			n = 0
		}
		if !refusalPauses.Wait(ctx, n) {
			return withWhy(ctx, err)
		}
	}
}
