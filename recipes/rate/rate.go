package rate

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/reserve"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/names"
)

var reporter = &report.Recipe{Name: hooks.Rate, Outcomes: []report.Outcome{{Err: ErrLimited, Is: hooks.Busy}}}

// Limit is a number of permits a second.
type Limit float64

// Every returns the Limit of one permit in each interval, which must be positive.
func Every(interval time.Duration) Limit { return Limit(1 / interval.Seconds()) }

// Limiter has a token bucket for each key. All Limiters with the same name, in any process, share those buckets. It is
// safe for concurrent use.
type Limiter struct {
	client *client.Client
	name   string
	limit  Limit
	burst  int
}

// New returns the named limiter. Each key starts with burst permits, and regains r a second up to that number. The name
// and the keys may be any strings.
//
// New makes no request, and can be called for each use. If r is not positive and finite, or burst is below 1, the
// Limiter's calls return [ErrOption].
func New(c *client.Client, name string, r Limit, burst int) *Limiter {
	return &Limiter{client: c, name: name, limit: r, burst: burst}
}

// Wait is [Limiter.WaitN] for one permit. It is a wait.
func (l *Limiter) Wait(ctx context.Context, key string) error { return l.WaitN(ctx, key, 1) }

// WaitN returns nil when it has taken n permits of the key. If those are not due before the deadline of ctx, it takes none,
// and returns the error of ctx at the deadline. It returns [ErrOption] unless n is from 0 to the burst. It is a wait.
func (l *Limiter) WaitN(ctx context.Context, key string, n int) error {
	span := reporter.Wait(ctx, l.client, l.name)
	return l.wrap(span.End(l.take(ctx, key, n, true)))
}

// Allow is [Limiter.AllowN] for one permit. It is a request.
func (l *Limiter) Allow(ctx context.Context, key string) error { return l.AllowN(ctx, key, 1) }

// AllowN takes n permits of the key now and returns nil, or takes none and returns a [*LimitedError]. It is a request.
// Callers of Wait take precedence. If faster clients keep taking the permits, a call may wait for the next ones, for up to a
// second and a few round trips.
//
// Other errors include [client.ErrUnavailable], [client.ErrNoSpace], and [ErrOption] unless n is from 0 to the burst.
func (l *Limiter) AllowN(ctx context.Context, key string, n int) error {
	span := reporter.Try(ctx, l.client, l.name)
	ctx, cancel := retry.Bounded(ctx, l.client)
	defer cancel()
	return l.wrap(span.End(l.take(ctx, key, n, false)))
}

// take passes a call to the key's bucket, and waits for its result.
func (l *Limiter) take(ctx context.Context, key string, n int, waits bool) error {
	if err := l.check(n); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return retry.GaveUp(ctx, l.client)
	}
	if n == 0 {
		return nil
	}
	id := bucketID{
		name:     l.name,
		key:      layout.RateKey(names.Join(l.name), names.Join(key)),
		settings: settings{limit: float64(l.limit), burst: float64(l.burst)},
		reserve:  reserve.Of(ctx) != nil,
	}
	buckets, release := holdRegistry(l.client)
	defer release()
	return buckets.submit(id, newCall(ctx, n, waits))
}

func (l *Limiter) check(n int) error {
	switch limit := float64(l.limit); {
	case limit <= 0 || math.IsNaN(limit) || math.IsInf(limit, 0):
		return fmt.Errorf("%w: the limit is %v a second; it must be positive and finite", ErrOption, limit)
	case l.burst < 1:
		return fmt.Errorf("%w: the burst is %d; it must be at least 1", ErrOption, l.burst)
	case n < 0 || n > l.burst:
		return fmt.Errorf("%w: %d permits; a call can take from 0 to the burst of %d", ErrOption, n, l.burst)
	}
	return nil
}

func (l *Limiter) wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("rate %q: %w", l.name, err)
}
