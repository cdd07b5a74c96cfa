package crowd

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/recipes/lock"
)

func (c *crowd) semaphore(i int, limit int64) *lock.Semaphore {
	return lock.NewSemaphore(c.client(i), c.Name, limit, lock.WithOwner(ownerOf(i)))
}

// queueForPermits returns a workload in which all callers ask at once for 1 to most permits, and half of them fit. Permits are
// released only when the next waiter may need them, so the semaphore stays full.
func queueForPermits(most int64) func(context.Context, *crowd) error {
	return func(ctx context.Context, c *crowd) error {
		limit := int64(c.Size) * (most + 1) / 4
		granted := make(chan *lock.Permit, c.Size)
		c.start(func(i int) error {
			p, err := c.semaphore(i, limit).Acquire(ctx, 1+int64(i)%most)
			if err == nil {
				granted <- p
			}
			return err
		})
		if err := c.awaitKeys(ctx, c.Size); err != nil {
			return err
		}
		var held []*lock.Permit
		var out int64
		for range c.Size {
			for out+most > limit {
				out -= held[0].Permits()
				c.fail(held[0].Release(ctx))
				held = held[1:]
			}
			select {
			case p := <-granted:
				held = append(held, p)
				out += p.Permits()
			case <-ctx.Done():
				return nil
			}
		}
		return releaseAll(ctx, held)
	}
}

// tryPermits returns a workload in which each caller tries once for a permit, and half of them get one.
func tryPermits(atOnce bool) func(context.Context, *crowd) error {
	return func(ctx context.Context, c *crowd) error {
		limit := c.Size / 2
		granted := make(chan *lock.Permit, c.Size)
		try := func(i int) error {
			p, err := c.semaphore(i, int64(limit)).TryAcquire(ctx, 1)
			if errors.Is(err, lock.ErrHeld) {
				return nil
			}
			if err == nil {
				granted <- p
			}
			return err
		}
		if atOnce {
			c.start(try)
			c.callers.Wait()
		} else {
			for i := range c.Size {
				c.fail(try(i))
			}
		}
		close(granted)
		var held []*lock.Permit
		for p := range granted {
			held = append(held, p)
		}
		if len(held) > limit {
			return fmt.Errorf("%d permits are held, and the limit is %d", len(held), limit)
		}
		return releaseAll(ctx, held)
	}
}

func releaseAll(ctx context.Context, held []*lock.Permit) (err error) {
	for _, p := range held {
		err = errors.Join(err, p.Release(ctx))
	}
	return err
}

// readAndWrite queues all callers behind a writer. Every tenth is a writer too.
func readAndWrite(ctx context.Context, c *crowd) error {
	first, err := lock.NewRW(c.control, c.Name).Lock(ctx)
	if err != nil {
		return err
	}
	c.start(func(i int) error {
		l := lock.NewRW(c.client(i), c.Name, lock.WithOwner(ownerOf(i)))
		if i%10 == 0 {
			w, err := l.Lock(ctx)
			if err != nil {
				return err
			}
			return w.Release(ctx)
		}
		r, err := l.RLock(ctx)
		if err != nil {
			return err
		}
		return r.Release(ctx)
	})
	if err := c.awaitKeys(ctx, c.Size+1); err != nil {
		return err
	}
	return first.Release(ctx)
}
