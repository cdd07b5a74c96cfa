package discovery

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/unhealthy"
)

const (
	defaultHealthEvery = 5 * time.Second
	defaultHealthFall  = 2
	defaultHealthRise  = 1
)

// Health configures an instance's health check. Without Check there is none; a zero value selects another field's default.
type Health struct {
	// Check returns nil when the instance can serve. A check fails if it returns an
	// error, panics, or has not returned after Timeout, when its context ends. The next
	// check does not wait for one that hangs; while 8 hang, all checks count as failed.
	Check func(ctx context.Context) error
	// Every is the time from one check to the next. Default 5 s.
	Every time.Duration
	// Timeout limits one check. Default: Every.
	Timeout time.Duration
	// Fall is the number of consecutive failures that remove the instance. Default 2.
	Fall int
	// Rise is the number of consecutive successes that restore it. Default 1.
	Rise int
}

// withDefaults fills in the defaults, and makes Check return within Timeout.
func (h Health) withDefaults() Health {
	if h.Every <= 0 {
		h.Every = defaultHealthEvery
	}
	if h.Timeout <= 0 {
		h.Timeout = h.Every
	}
	if h.Fall <= 0 {
		h.Fall = defaultHealthFall
	}
	if h.Rise <= 0 {
		h.Rise = defaultHealthRise
	}
	if check := h.Check; check != nil {
		limited := callback.Limited(h.Timeout, func(ctx context.Context, _ struct{}) error { return check(ctx) })
		h.Check = func(ctx context.Context) error { return limited(ctx, struct{}{}) }
	}
	return h
}

// pass runs checks until one succeeds. If ctx ends first, it returns the last failure. It keeps the marker meanwhile.
func (h Health) pass(ctx context.Context, marker *unhealthy.Marker) error {
	defer marker.Clear()
	var failure error
	for {
		err := h.Check(ctx)
		if err == nil {
			return nil
		}
		if failure == nil || ctx.Err() == nil {
			failure = err
		}
		marker.Fail(failure)
		if !backoff.Sleep(ctx, h.Every) {
			return failure
		}
	}
}

// run checks an instance that is up until ctx ends. It calls tell with the last failure
// when the instance goes down, and with nil when it is up again. It keeps the marker in between.
func (h Health) run(ctx context.Context, marker *unhealthy.Marker, tell func(failure error)) {
	defer marker.Clear()
	up, streak := true, 0 // streak counts consecutive results that contradict up
	for backoff.Sleep(ctx, h.Every) {
		err := h.Check(ctx)
		if ctx.Err() != nil {
			return
		}
		if !up && err != nil {
			marker.Fail(err)
		}
		if (err == nil) == up {
			streak = 0
			continue
		}
		streak++
		if up && streak >= h.Fall || !up && streak >= h.Rise {
			up, streak = !up, 0
			tell(err)
			marker.Clear()
		}
	}
}
