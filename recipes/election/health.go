package election

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/unhealthy"
)

const (
	// healthInterval is the time between two checks, unless WithHealth says another.
	healthInterval = time.Second
	// hungChecksMax bounds the checks that await leaves running past their timeout.
	// With that many, it starts no other until one of them returns.
	hungChecksMax = 8
)

// health is the check of WithHealth. Without one, everybody is healthy.
type health struct {
	check    func(ctx context.Context) error
	interval time.Duration
}

func (h health) every() time.Duration {
	if h.interval <= 0 {
		return healthInterval
	}
	return h.interval
}

// once returns nil, or a StepDown with what the check has said. It returns when the
// check is out of time at the latest. running counts the checks that have not returned.
func (h health) once(ctx context.Context, running *atomic.Int32) error {
	if running.Load() >= hungChecksMax {
		return &StepDown{Kind: ErrUnhealthy, Reason: "earlier health checks have not returned"}
	}
	ctx, cancel := context.WithTimeout(ctx, h.every())
	defer cancel()
	running.Add(1)
	err := callback.Within(ctx, func(ctx context.Context) error {
		defer running.Add(-1)
		return h.check(ctx)
	})
	if err != nil {
		return &StepDown{Kind: ErrUnhealthy, Reason: err.Error()}
	}
	return nil
}

// await returns when the candidate is healthy, or ctx ends. It keeps the marker meanwhile.
// It calls tell with the first failure, and then with nil when a check passes.
func (h health) await(ctx context.Context, marker *unhealthy.Marker, tell func(failure error)) error {
	if h.check == nil {
		return nil
	}
	defer marker.Clear()
	var running atomic.Int32
	for first := true; ; first = false {
		sick := h.once(ctx, &running)
		if sick == nil {
			if !first {
				tell(nil)
			}
			return nil
		}
		if first && ctx.Err() == nil {
			tell(sick)
		}
		marker.Fail(sick)
		if !backoff.Sleep(ctx, h.every()) {
			return fmt.Errorf("%w: %w", retry.Why(ctx), sick)
		}
	}
}

// watch checks until the candidate is not healthy, and tells so, or ctx ends.
func (h health) watch(ctx context.Context, tell func(error)) {
	var running atomic.Int32
	for backoff.Sleep(ctx, h.every()) {
		if sick := h.once(ctx, &running); sick != nil && ctx.Err() == nil {
			tell(sick)
			return
		}
	}
}
