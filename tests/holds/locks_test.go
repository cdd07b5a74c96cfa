//go:build integration

package holds

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

type lockHandle interface {
	Context() context.Context
	Release(context.Context) error
}

func withHandle[H lockHandle](acquire func(context.Context, *client.Client) (H, error)) program {
	return func(ctx context.Context, p *process, w work) error {
		h, err := acquire(ctx, p.client)
		if err != nil {
			return err
		}
		err = w.under(ctx, h.Context())
		return errors.Join(err, h.Release(ctx))
	}
}

func withLock(acquire func(*lock.Lock, context.Context) (*lock.Held, error)) program {
	return withHandle(func(ctx context.Context, c *client.Client) (*lock.Held, error) {
		return acquire(lock.New(c, name), ctx)
	})
}

func doLock(opts ...lock.Option) program {
	return func(ctx context.Context, p *process, w work) error {
		return lock.New(p.client, name, opts...).Do(ctx, func(ctx context.Context, _ *lock.Held) error { return w(ctx) })
	}
}

// doNested works after an inner call has taken and released the same lock.
func doNested(ctx context.Context, p *process, w work) error {
	do := doLock(lock.WithReentrant())
	return do(ctx, p, func(ctx context.Context) error {
		if err := do(ctx, p, func(context.Context) error { return nil }); err != nil {
			return err
		}
		return w(ctx)
	})
}

var lockNames = []string{name, "zone"}

func withAll(acquire func(context.Context, *client.Client, []string, ...lock.Option) (*lock.HeldSet, error)) program {
	return withHandle(func(ctx context.Context, c *client.Client) (*lock.HeldSet, error) { return acquire(ctx, c, lockNames) })
}

func doAll(ctx context.Context, p *process, w work) error {
	return lock.DoAll(ctx, p.client, lockNames, func(ctx context.Context, _ *lock.HeldSet) error { return w(ctx) })
}

func withRW[H lockHandle](acquire func(*lock.RWLock, context.Context) (H, error)) program {
	return withHandle(func(ctx context.Context, c *client.Client) (H, error) { return acquire(lock.NewRW(c, name), ctx) })
}

func doWrite(ctx context.Context, p *process, w work) error {
	return lock.NewRW(p.client, name).Do(ctx, func(ctx context.Context, _ *lock.WriteHeld) error { return w(ctx) })
}

func doRead(ctx context.Context, p *process, w work) error {
	return lock.NewRW(p.client, name).RDo(ctx, func(ctx context.Context, _ *lock.Held) error { return w(ctx) })
}

func upgrade(ctx context.Context, c *client.Client) (*lock.WriteHeld, error) {
	held, err := lock.NewRW(c, name).ULock(ctx)
	if err != nil {
		return nil, err
	}
	return held.Upgrade(ctx)
}

func downgrade(ctx context.Context, c *client.Client) (*lock.Held, error) {
	held, err := lock.NewRW(c, name).Lock(ctx)
	if err != nil {
		return nil, err
	}
	return held.Downgrade(ctx)
}

// Each process takes more than half of the permits.
const permitLimit, permits = 3, 2

func withPermits(acquire func(*lock.Semaphore, context.Context, int64) (*lock.Permit, error)) program {
	return withHandle(func(ctx context.Context, c *client.Client) (*lock.Permit, error) {
		return acquire(lock.NewSemaphore(c, name, permitLimit), ctx, permits)
	})
}

func doPermits(ctx context.Context, p *process, w work) error {
	semaphore := lock.NewSemaphore(p.client, name, permitLimit)
	return semaphore.Do(ctx, permits, func(ctx context.Context, _ *lock.Permit) error { return w(ctx) })
}
