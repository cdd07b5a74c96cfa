package shared

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/internal/testing/offlinetest"
)

func valueOf[T any](r Ref[T]) *T {
	v, release := r.Hold()
	release()
	return v
}

func TestValueBelongsToTheClientTheNamespaceAndTheKey(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := offlinetest.NewClient(t)
		of := func(c *client.Client, key string) *int { return valueOf(NewRef(c, key, Config[int]{})) }
		v := of(c.Namespace("a/b/"), "k")
		require.Same(t, v, of(c.Namespace("a/").Namespace("b/"), "k"))
		require.NotSame(t, v, of(c.Namespace("a/b/"), "other"))
		require.NotSame(t, v, of(c, "k"))
		require.NotSame(t, v, of(offlinetest.NewClient(t).Namespace("a/b/"), "k"))
	})
}

func TestValueIsFreedWhenIdle(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := offlinetest.NewClient(t)
		var freed atomic.Int32
		ref := NewRef(c, "k", Config[int]{Idle: 3 * sweepPause, Free: func(context.Context, *int) { freed.Add(1) }})
		v, release := ref.Hold()
		time.Sleep(5*sweepPause + time.Second)
		release()
		time.Sleep(3 * sweepPause)
		require.Same(t, v, valueOf(ref), "it is kept while it is held, and for its idle time")
		require.Zero(t, freed.Load())
		time.Sleep(5 * sweepPause)
		require.EqualValues(t, 1, freed.Load())
		ref.table.mu.Lock()
		sweeping := ref.table.sweeping
		ref.table.mu.Unlock()
		require.False(t, sweeping)
		require.NotSame(t, v, valueOf(ref))
		time.Sleep(5 * sweepPause)
		require.EqualValues(t, 2, freed.Load())
	})
}

func TestIdleValueIsKeptWhileItIsNeeded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ref := NewRef(offlinetest.NewClient(t), "k", Config[atomic.Bool]{Needed: (*atomic.Bool).Load})
		v := valueOf(ref)
		v.Store(true)
		time.Sleep(5 * sweepPause)
		require.Same(t, v, valueOf(ref))
		v.Store(false)
		time.Sleep(3 * sweepPause)
		require.NotSame(t, v, valueOf(ref))
	})
}

func TestBriefValueEndsWithItsLastRelease(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ref := NewRef(offlinetest.NewClient(t), "k", Config[int]{Brief: true})
		v, release := ref.Hold()
		for range 2 {
			require.Same(t, v, valueOf(ref))
		}
		release()
		require.NotSame(t, v, valueOf(ref))
	})
}
