package election

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/internal/clientutil/lastfailure"
	"github.com/latchkey-go/latchkey/recipes/internal/healthcheck"
)

// defaultHealthInterval is the time between two checks, and the timeout of each.
const defaultHealthInterval = time.Second

// newChecker returns the checker of WithHealth. Its failures are of type *StepDown.
func (e *Election[T]) newChecker(policy healthcheck.Policy) *healthcheck.Checker {
	return healthcheck.New(healthcheck.Config{
		Policy:  policy,
		Wrap:    func(err error) error { return &StepDown{Kind: ErrUnhealthy, Reason: err.Error()} },
		Subject: reporter.For(e.client, e.name),
		Failed:  "health check failed; candidate does not campaign",
		Passed:  "health check passed; candidate campaigns again",
		Kind:    lastfailure.Election,
		Session: e.session,
	})
}

// watchHealth runs checks until ctx ends or one fails, and passes that failure to stepDown.
func (e *Election[T]) watchHealth(ctx context.Context, stepDown func(error)) {
	for failure := range e.health.Changes(ctx) {
		stepDown(failure)
		return
	}
}
