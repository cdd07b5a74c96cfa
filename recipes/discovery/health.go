package discovery

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/clientutil/lastfailure"
	"github.com/latchkey-go/latchkey/recipes/internal/healthcheck"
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

// withDefaults fills in the defaults.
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
	return h
}

// newChecker returns the checker of WithHealth, or nil.
func (r *Registration[M]) newChecker(o registerOptions) *healthcheck.Checker {
	return healthcheck.New(healthcheck.Config{
		Policy:  healthcheck.Policy(o.health),
		Subject: r.subject(),
		Failed:  "health check failed; instance is deregistered",
		Passed:  "health check passed; instance is registered again",
		Kind:    lastfailure.Service,
		Session: o.session,
	})
}

// watchHealth withdraws the instance while it is unhealthy. stop does not wait for a check that hangs.
func (r *Registration[M]) watchHealth(checker *healthcheck.Checker) (stop func()) {
	ctx, cancel := context.WithCancel(r.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for failure := range checker.Changes(ctx) {
			r.key.Hide(failure != nil)
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}
