package server

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func TestRoundTripsAreMeasured(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		members := threeMembers(t)
		m := members[0]
		for _, other := range members[1:] {
			until(ctx, t, "the last connection was made", func() bool {
				_, up := m.peers.Active(other.ID())
				return up
			})
		}
		m.cluster.ProbeAll(ctx)
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.listeners.client[0].Addr().String()+"/metrics", nil)
		require.NoError(t, err)
		answer, err := HTTPClient().Do(request)
		require.NoError(t, err)
		defer answer.Body.Close()
		text, err := io.ReadAll(answer.Body)
		require.NoError(t, err)
		for _, other := range members[1:] {
			require.True(t, strings.Contains(string(text), `etcd_network_peer_round_trip_time_seconds_count{To="`+hex(other.ID())+`"} 1`), string(text))
		}
	})
}
