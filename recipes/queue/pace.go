package queue

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/forever"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
)

// pace carries a rate from one call of Receive or Jobs to the next. A nil pace has no limit. It is safe for concurrent use.
type pace struct {
	created time.Time // the bucket's time zero

	mu      sync.Mutex // protects what follows
	bucket  scheduler.Bucket
	taken   int           // tokens of calls that wait for jobs; they stay in the bucket, and so count against the burst
	settled chan struct{} // closed and replaced by settle
}

// holdPace returns the client's bucket for a rate in this queue.
func (q *core) holdPace(r scheduler.Rate) (_ *pace, release func()) {
	if r.PerSecond == 0 {
		return nil, func() {}
	}
	return shared.NewRef(q.store.Client, r, shared.Config[pace]{
		Idle: timeFor(float64(r.Burst), r),
		New: func() *pace {
			return &pace{created: time.Now(), bucket: scheduler.NewBucket(r), settled: make(chan struct{})}
		},
	}).Hold()
}

// timeFor returns how long a rate takes to yield so many tokens, rounded up.
func timeFor(tokens float64, r scheduler.Rate) time.Duration {
	return time.Duration(min(r.MillisFor(tokens)*float64(time.Millisecond), float64(forever.Duration))) + 1
}

// take waits for a token, and takes up to n. settle must follow a success.
func (p *pace) take(ctx context.Context, n int) (int, error) {
	if p == nil {
		return n, nil
	}
	for {
		taken, wait, settled := p.tryTake(n)
		if taken > 0 {
			return taken, nil
		}
		select {
		case <-time.After(wait):
		case <-settled:
		case <-ctx.Done():
			return 0, retry.Why(ctx)
		}
	}
}

// await waits for a token, and leaves it.
func (p *pace) await(ctx context.Context) error {
	taken, err := p.take(ctx, 1)
	p.settle(taken, 0)
	return err
}

// tryTake takes up to n tokens. If there is none, it returns when to try again.
func (p *pace) tryTake(n int) (taken int, wait time.Duration, settled <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	free := p.refillLocked()
	taken = min(n, int(free))
	free -= float64(taken)
	p.taken += taken
	if p.taken == p.bucket.Rate().Burst {
		return taken, forever.Duration, p.settled
	}
	return taken, timeFor(1-free, p.bucket.Rate()), p.settled
}

// settle puts back the tokens that were taken, and counts the jobs that were delivered.
func (p *pace) settle(taken, delivered int) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.taken -= taken
	free := p.refillLocked()
	p.bucket.Take(min(float64(delivered), free))
	close(p.settled)
	p.settled = make(chan struct{})
}

// refillLocked refills the bucket, and returns its tokens that no call has taken.
func (p *pace) refillLocked() (free float64) {
	p.bucket.Refill(float64(time.Since(p.created)) / float64(time.Millisecond))
	return p.bucket.Tokens() - float64(p.taken)
}
