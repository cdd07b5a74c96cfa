package cache

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// A loop whose context is done ends, also where there is always something new.
func TestEventsEnd(t *testing.T) {
	schema, err := newSchema[int](nil)
	require.NoError(t, err)
	c := &Cache[int]{}
	c.head.Store(&state[int]{view: viewOf(schema, 1, nil), synced: true, changed: make(chan struct{})})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	n := 0
	for _, err := range c.Events(ctx) {
		if err != nil {
			require.ErrorIs(t, err, context.Canceled)
			break
		}
		cancel()
		n++
		require.Equal(t, 1, n)
		next := *c.head.Load()
		next.next = c.window.skip()
		c.publish(next)
	}
}

// A cache whose filter hangs does not pass for one that follows its prefix.
func TestErrReportsAStuckFunction(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := &Cache[int]{}
		c.head.Store(&state[int]{})
		go func() {
			_, _ = c.decode(t.Context(), []client.KV{{}}, func(client.KV) *entry[int] {
				<-t.Context().Done()
				return nil
			})
		}()
		<-time.After(stuckAfter)
		require.ErrorContains(t, c.Err(), "has not returned for 5s")
	})
}
