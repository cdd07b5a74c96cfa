package quiet

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func TestStoppingAgentWaitsForQuiet(t *testing.T) {
	const drain = 20 * time.Second
	for name, test := range map[string]struct {
		path           string
		requests       int // a second apart
		duration, want time.Duration
	}{
		"idle":         {want: period},
		"busy":         {path: "/v1/enqueue/q", requests: 5, want: 5*time.Second + period},
		"slow request": {path: "/v1/publish/t", requests: 1, duration: 4 * time.Second, want: 5*time.Second + period},
		"cancels":      {path: "/v1/cancel/q", requests: 5, want: 5*time.Second + period},
		"polls":        {path: "/v1/get/q", requests: 100, want: period},
		"never quiet":  {path: "/v1/enqueue/q", requests: 100, want: drain},
		"idle worker":  {path: "/v1/take/q", requests: 100, want: period},
		"probes":       {path: "/readyz", requests: 100, want: period},
	} {
		bubble.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), drain)
			a := &Tracker{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { backoff.Sleep(ctx, test.duration) })}
			var application sync.WaitGroup
			defer application.Wait()
			defer cancel()
			application.Go(func() {
				for i := 0; i < test.requests && backoff.Sleep(ctx, time.Second); i++ {
					a.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodPost, test.path, nil))
				}
			})
			began := time.Now()
			a.AwaitQuiet(ctx)
			require.Equal(t, test.want, time.Since(began), name)
		})
	}
}

func TestStreamCountsOnlyByItsOrders(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		tracker := &Tracker{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			for _, order := range []string{"add", "publish", "work", "work", "work", "work"} {
				backoff.Sleep(ctx, time.Second)
				Count(r.Context(), order)()
			}
		})}
		go tracker.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodGet, "/v1/stream", nil))
		began := time.Now()
		tracker.AwaitQuiet(ctx)
		require.Equal(t, 2*time.Second+period, time.Since(began))
		tracker.AwaitStreams(ctx)
		require.InDelta(t, 6*time.Second, time.Since(began), float64(streamsPoll))
	})
}
