package rows

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/cache"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// A Persistent writes its key again whenever it is missing, so these rows count whether the key has the value, and not the
// writes.
func cacheRows() []sweep.Row {
	return []sweep.Row{
		{Name: "cache.NewPersistent", Setup: func(t *sweep.Trial) sweep.Op {
			var p atomic.Pointer[cache.Persistent[string]]
			return persistentOp(t, p.Load, func(ctx context.Context) error {
				if p.Load() == nil {
					p.Store(newPersistent(t, "ours"))
				}
				if err := p.Load().Wait(ctx); err != nil {
					return fmt.Errorf("%w: %w", client.ErrUncertain, err) // Wait only observes the write
				}
				return nil
			})
		}},
		{Name: "cache.Persistent.Set", Setup: func(t *sweep.Trial) sweep.Op {
			p := newPersistent(t, "first")
			require.NoError(t, p.Wait(t.Ctx))
			t.RestorePoint()
			require.NoError(t, p.Set(t.Ctx, "second"))
			return persistentOp(t, func() *cache.Persistent[string] { return p }, func(ctx context.Context) error { return p.Set(ctx, "ours") })
		}},
		{Name: "cache.Persistent.Close", Setup: func(t *sweep.Trial) sweep.Op { return closePersistentOp(t, false) }},
		{Name: "cache.Persistent.Close/another one waits", Setup: func(t *sweep.Trial) sweep.Op { return closePersistentOp(t, true) }},
	}
}

func newPersistent(t *sweep.Trial, value string) *cache.Persistent[string] {
	p, err := cache.NewPersistent(t.Client, sweep.Name, value)
	require.NoError(t, err)
	return p
}

// persistentOp is an operation that gives a Persistent's key ourValue.
func persistentOp(t *sweep.Trial, p func() *cache.Persistent[string], call func(context.Context) error) sweep.Op {
	return sweep.Op{
		Call: call, Repeat: call, Resolves: true,
		Effects:   func() int { return sweep.Count(string(readKey(t, sweep.Name).Value) == ourValue) },
		Interfere: func() { takeKeyBriefly(t) },
		Works: func(ctx context.Context) error {
			if err := p().Set(ctx, "last"); err != nil {
				return err
			}
			require.Equal(t, `"last"`, string(readKey(t, sweep.Name).Value))
			return errors.Join(p().Close(ctx), checkSuccessor(ctx, t))
		},
	}
}

// checkSuccessor checks that a closed Persistent, which may still expect a late write, leaves the next one's key alone.
func checkSuccessor(ctx context.Context, t *sweep.Trial) error {
	p := newPersistent(t, "successor")
	if err := p.Wait(ctx); err != nil {
		return err
	}
	rev := p.Rev()
	time.Sleep(500 * time.Millisecond)
	require.Equal(t, rev, readKey(t, sweep.Name).ModRevision, "the successor's key was touched")
	return p.Close(ctx)
}

// takeKeyBriefly overwrites the key with a lease that expires soon.
func takeKeyBriefly(t *sweep.Trial) {
	lease, err := t.Other.Grant(t.Ctx, 2*time.Second)
	require.NoError(t, err)
	require.NoError(t, errOf(t.Other.Put(t.Ctx, sweep.Name, []byte(theirValue), client.WithLease(lease.ID))))
}

// closePersistentOp closes a Persistent. Afterwards a successor on the same client must get the key.
func closePersistentOp(t *sweep.Trial, successorWaits bool) sweep.Op {
	p := newPersistent(t, "ours")
	require.NoError(t, p.Wait(t.Ctx))
	successor := sync.OnceValue(func() *cache.Persistent[string] { return newPersistent(t, "successor") })
	if successorWaits {
		for taken := false; !taken && t.Ctx.Err() == nil; {
			ctx, cancel := context.WithTimeout(t.Ctx, 10*time.Millisecond)
			err := successor().Wait(ctx)
			cancel()
			require.Error(t, err, "the key has two writers")
			taken = errors.Is(err, cache.ErrTaken)
		}
	}
	return sweep.Op{
		Call: p.Close, Repeat: p.Close, Resolves: true,
		Effects:   func() int { return sweep.Count(string(readKey(t, sweep.Name).Value) != ourValue) },
		Interfere: func() { takeKeyBriefly(t) },
		Works: func(ctx context.Context) error {
			if err := successor().Wait(ctx); err != nil {
				return err
			}
			return successor().Close(ctx)
		},
	}
}
