// Package healthcheck runs the health checks of candidates and service instances.
//
//	Await ──one success──► healthy ──Fall failures──► unhealthy
//	                          ▲                           │
//	                          └───────Rise successes──────┘
//
// A [Checker] logs the first result and each change. An unhealthy process has no key in its election or service, so the
// Checker keeps a marker for it. Monitors use markers to tell an outage from a shutdown.
package healthcheck

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/clientutil/lastfailure"
	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Policy is a check and its schedule. The recipes fill in their own defaults.
type Policy struct {
	Check   func(ctx context.Context) error
	Every   time.Duration // the pause between two checks
	Timeout time.Duration // of one check
	Fall    int           // consecutive failures that make a process unhealthy
	Rise    int           // consecutive successes that make it healthy again
}

// Config describes the process that is checked.
type Config struct {
	Policy Policy
	// Wrap, if set, converts a check's error to the recipe's.
	Wrap func(error) error

	// Subject is the election or service.
	Subject report.Subject
	// Failed and Passed are the log messages for a change of health.
	Failed, Passed string

	// Kind is stored in the marker.
	Kind lastfailure.Kind
	// Session has the marker. Default: the client's default session.
	Session *client.Session
}

// The values of Checker.logged, which is zero before the first check.
const (
	healthy = iota + 1
	unhealthy
)

// Checker checks one process. It is safe for concurrent use. A nil Checker is always healthy.
type Checker struct {
	conf       Config
	limitedLog *slog.Logger // for panics, which do not always change the health
	logged     atomic.Int32 // the health that was logged last
}

// New returns a Checker, or nil if the policy has no check.
func New(conf Config) *Checker {
	if conf.Policy.Check == nil {
		return nil
	}
	limitedLog := conf.Subject.Log
	conf.Subject.Log = loglimit.Unlimited(conf.Subject.Log) // Policy.Every limits the rate
	return &Checker{conf: conf, limitedLog: limitedLog}
}

// Await runs checks until one succeeds. If ctx ends first, it returns ctx's error with the last failure.
func (c *Checker) Await(ctx context.Context) error {
	if c == nil {
		return nil
	}
	check := c.limitedCheck()
	marker := marker{conf: &c.conf}
	defer marker.clear()
	var failure error
	for {
		err := check(ctx)
		switch {
		case err == nil:
			c.log(nil)
			return nil
		case ctx.Err() == nil:
			failure = err
			c.log(failure)
			marker.fail(failure)
		case failure == nil: // an interrupted check says less than an earlier one
			failure = err
		}
		if !backoff.Sleep(ctx, c.conf.Policy.Every) {
			return fmt.Errorf("%w: %w", retry.Why(ctx), failure)
		}
	}
}

// Changes checks a healthy process until ctx ends. It yields the last failure when the process becomes unhealthy, and nil
// when it has recovered. If the loop continues after a failure, the process gets a marker, as in Await.
func (c *Checker) Changes(ctx context.Context) iter.Seq[error] {
	return func(yield func(error) bool) {
		if c == nil {
			return
		}
		check := c.limitedCheck()
		marker := marker{conf: &c.conf}
		defer marker.clear()
		var state thresholds
		for backoff.Sleep(ctx, c.conf.Policy.Every) {
			err := check(ctx)
			if ctx.Err() != nil {
				return
			}
			if state.count(err != nil, c.conf.Policy) {
				c.log(err)
				if !yield(err) {
					return
				}
			}
			if !state.unhealthy {
				marker.clear()
			} else if err != nil {
				marker.fail(err)
			}
		}
	}
}

// limitedCheck returns the check with its timeout. Each loop has its own limit on checks that hang, so that concurrent
// campaigns do not fail each other's checks.
func (c *Checker) limitedCheck() func(context.Context) error {
	policy := c.conf.Policy
	limited := callback.Limited(policy.Timeout, func(ctx context.Context, _ struct{}) error {
		return callback.Logged(c.limitedLog, "health check", func() error { return policy.Check(ctx) })
	})
	return func(ctx context.Context) error {
		err := limited(ctx, struct{}{})
		if err != nil && c.conf.Wrap != nil {
			return c.conf.Wrap(err)
		}
		return err
	}
}

// log reports the process's health, unless it is unchanged. A healthy start is no warning.
func (c *Checker) log(failure error) {
	current := int32(healthy)
	if failure != nil {
		current = unhealthy
	}
	previous := c.logged.Swap(current)
	switch {
	case current == previous:
	case current == unhealthy:
		c.conf.Subject.Event(c.conf.Failed, failure)
	case previous == unhealthy:
		c.conf.Subject.Log.Warn(c.conf.Passed)
	default:
		c.conf.Subject.Log.Info("first health check passed")
	}
}

// thresholds applies Fall and Rise to the results of checks.
type thresholds struct {
	unhealthy   bool
	consecutive int // results that contradict unhealthy
}

// count records a result, and reports whether it changes the health.
func (t *thresholds) count(failed bool, p Policy) (changed bool) {
	if failed == t.unhealthy {
		t.consecutive = 0
		return false
	}
	t.consecutive++
	needed := p.Rise
	if failed {
		needed = p.Fall
	}
	if t.consecutive < needed {
		return false
	}
	*t = thresholds{unhealthy: failed}
	return true
}
