package agent

import (
	"context"
	"errors"
	"net/http"

	"github.com/latchkey-go/latchkey/recipes/rate"
)

// takePermits responds when the caller has its permits. When its wait ends, it asks once more, which says when to try again.
func (a *Agent) takePermits(r *request) error {
	if err := r.require("rate", "burst"); err != nil {
		return err
	}
	limiter := rate.New(a.client, r.name, rate.Limit(r.decimal("rate")), r.number("burst"))
	n := 1
	if r.query.Has("n") {
		n = r.number("n")
	}
	err := errWaited
	if !r.immediate() {
		err = a.waitForPermits(r, limiter, n)
	}
	if errors.Is(err, errWaited) {
		err = limiter.AllowN(r.Context(), r.query.Get("key"), n)
	}
	if err != nil {
		return err
	}
	return r.write(http.StatusNoContent, "", nil)
}

// waitForPermits gives the limiter the end of the wait as a deadline, so that it reserves no permit that is due later.
func (a *Agent) waitForPermits(r *request, limiter *rate.Limiter, n int) error {
	ctx, cancel := a.untilStopping(r)
	defer cancel(nil)
	if r.query.Has("wait") {
		var stop context.CancelFunc
		ctx, stop = context.WithTimeoutCause(ctx, r.duration("wait"), errWaited)
		defer stop()
	}
	if err := limiter.WaitN(ctx, r.query.Get("key"), n); err != nil {
		return cause(ctx, err)
	}
	return nil
}
