package server

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// A program that embeds a member holds nothing once it has stopped it: the sessions of the member's own client are
// revoked before it stops, and not left to their TTL.
func TestStopEndsItsClientsSessions(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cfg := Config{DataDir: t.TempDir()}
		s := startQuiet(t.Context(), t, cfg)
		_, err := s.Client().Session(t.Context())
		require.NoError(t, err)
		require.Len(t, s.lessor.Leases(), 1)
		require.NoError(t, s.Stop(t.Context()))

		s = soleMember(t.Context(), t, cfg)
		require.Empty(t, s.lessor.Leases())
		require.NoError(t, s.Stop(t.Context()))
	})
}

// A member that is alone leads as soon as it runs, the first time and after a restart.
func TestAloneItLeadsAtOnce(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cfg := Config{
			DataDir:         t.TempDir(),
			ElectionTimeout: 40 * time.Second,
		}
		ctx, cancel := context.WithTimeout(t.Context(), cfg.ElectionTimeout/2)
		defer cancel()
		for range 2 {
			s := startQuiet(ctx, t, cfg)
			_, err := s.WaitLeader(ctx)
			require.NoError(t, err)
			require.NoError(t, s.Stop(ctx))
		}
	})
}
