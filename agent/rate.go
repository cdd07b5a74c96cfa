package agent

import (
	"context"
	"errors"
	"net/http"

	"github.com/latchkey-go/latchkey/recipes/rate"
)

// takePermits responds when the caller has its permits. When its wait ends, it asks once more, which says when to try again.
// So does a drain, in which the holder of a lock may need permits to finish.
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
	isStopping := errors.Is(err, errStopping)
	if isStopping || errors.Is(err, errWaited) {
		err = limiter.AllowN(r.Context(), r.query.Get("key"), n)
	}
	if isStopping && errors.Is(err, rate.ErrLimited) { // the caller's wait has not ended
		return errStopping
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
