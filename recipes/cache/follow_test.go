package cache

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/tests/fixture"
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

// loggingClient returns a client of a store with the key "n/a", and its warnings, which may be read after its Close.
func loggingClient(t *testing.T) (*client.Client, *logtest.Recorder) {
	var log logtest.Recorder
	logger := log.Logger(slog.LevelWarn)
	c, _ := fixture.Start(t).ClientWith(client.Config{Logger: logger})
	_, err := c.Put(t.Context(), "n/a", []byte("1"))
	require.NoError(t, err)
	return c, &log
}

// A cache whose filter hangs does not pass for one that follows its prefix.
func TestErrReportsAStuckFunction(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, log := loggingClient(t)
		ca, err := New(c, "n/", WithFilter(func(client.Item[int]) bool {
			<-t.Context().Done()
			return true
		}))
		require.NoError(t, err)
		<-time.After(stuckAfter + time.Second/4)
		require.ErrorContains(t, ca.Err(), "has not returned for 5s")
		ca.Get("a")
		require.NoError(t, ca.Close())
		require.NoError(t, c.Close())
		require.Contains(t, log.String(), "has not returned for 5s")
		require.Contains(t, log.String(), "call WaitSynced first")
	})
}

func TestReadLongAfterCloseIsLogged(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, log := loggingClient(t)
		ca, err := New[int](c, "n/")
		require.NoError(t, err)
		require.NoError(t, ca.WaitSynced(t.Context()))
		require.NoError(t, ca.Close())
		require.NoError(t, c.Close())
		ca.Get("a")
		require.Empty(t, log.String())
		<-time.After(staleAfterClose)
		ca.Get("a")
		require.Contains(t, log.String(), "no longer changes")
	})
}
