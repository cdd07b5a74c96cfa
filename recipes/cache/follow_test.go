package cache

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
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
