package lock

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Permit is one acquisition of a semaphore's permits. It has the methods of [Held] except Token, because holders
// overlap and their order says nothing about which is stale. It is safe for concurrent use.
type Permit struct {
	*handle
	sem       *Semaphore
	shrinking chan struct{} // capacity 1: held by Shrink, as the last number written must be the smallest
}

// Name returns the semaphore's name.
func (p *Permit) Name() string { return p.sem.Name() }

// Key returns the key of this acquisition, without the client's namespace.
func (p *Permit) Key() string { return p.hold.claim.Key(0) }

// Guard returns the condition that holds exactly as long as the permits are held.
// See [Held.Guard].
func (p *Permit) Guard() client.Compare { return p.hold.claim.Guard()[0] }

// Permits returns the number of permits held.
func (p *Permit) Permits() int64 { return p.hold.permits.Load() }

// Shrink releases all but n permits. n must be from 1 to the number held. It is a request.
//
// Errors include [ErrPermits], [ErrLost] and ctx's error. After [client.ErrUncertain], call it again.
func (p *Permit) Shrink(ctx context.Context, n int64) error {
	ctx, stop := lifecycle.GivingUp(ctx, p.ctx, p.sem.target.client)
	defer stop()
	ctx, cancel := retry.Bounded(ctx, p.sem.target.client)
	defer cancel()
	select {
	case p.shrinking <- struct{}{}:
		defer func() { <-p.shrinking }()
	case <-ctx.Done():
		return fmt.Errorf("keep %d permits of semaphore %q: %w", n, p.Name(), retry.Why(ctx))
	}
	if n < 1 || n > p.Permits() {
		return fmt.Errorf("keep %d permits of semaphore %q: %w: must be 1 to %d", n, p.Name(), ErrPermits, p.Permits())
	}
	err := p.hold.claim.Rewrite(ctx, 0, p.sem.record(n, false).encode())
	if err == nil || errors.Is(err, client.ErrUncertain) { // others may have the rest already
		p.hold.permits.Store(n)
	}
	if err != nil {
		return fmt.Errorf("keep %d permits of semaphore %q: %w", n, p.Name(), err)
	}
	return nil
}
