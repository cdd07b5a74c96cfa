package server

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A program that embeds a member holds nothing once it has stopped it: the sessions of the member's own client are
// revoked before it stops, and not left to their TTL.
func TestStopEndsItsClientsSessions(t *testing.T) {
	t.Parallel()
	cfg := Config{DataDir: t.TempDir(), ListenClientURLs: []string{"http://127.0.0.1:0"}, ListenPeerURLs: []string{"http://127.0.0.1:0"}}
	s, err := start(t.Context(), cfg)
	require.NoError(t, err)
	_, err = s.Client().Session(t.Context())
	require.NoError(t, err)
	require.Len(t, s.lessor.Leases(), 1)
	require.NoError(t, s.Stop(t.Context()))

	s, err = start(t.Context(), cfg)
	require.NoError(t, err)
	<-s.Ready()
	require.Empty(t, s.lessor.Leases())
	require.NoError(t, s.Stop(t.Context()))
}

// A member that is alone leads as soon as it runs, the first time and after a restart.
func TestAloneItLeadsAtOnce(t *testing.T) {
	t.Parallel()
	cfg := Config{
		DataDir: t.TempDir(), ListenClientURLs: []string{"http://127.0.0.1:0"}, ListenPeerURLs: []string{"http://127.0.0.1:0"},
		ElectionTimeout: 40 * time.Second,
	}
	ctx, cancel := context.WithTimeout(t.Context(), cfg.ElectionTimeout/2)
	defer cancel()
	for range 2 {
		s, err := start(ctx, cfg)
		require.NoError(t, err)
		_, err = s.WaitLeader(ctx)
		require.NoError(t, err)
		require.NoError(t, s.Stop(ctx))
	}
}
