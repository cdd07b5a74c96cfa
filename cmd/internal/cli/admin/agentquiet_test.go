package admin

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
		"idle":         {want: quietPeriod},
		"busy":         {path: "/v1/enqueue/q", requests: 5, want: 5*time.Second + quietPeriod},
		"slow request": {path: "/v1/publish/t", requests: 1, duration: 4 * time.Second, want: 5*time.Second + quietPeriod},
		"cancels":      {path: "/v1/cancel/q", requests: 5, want: 5*time.Second + quietPeriod},
		"polls":        {path: "/v1/get/q", requests: 100, want: quietPeriod},
		"never quiet":  {path: "/v1/enqueue/q", requests: 100, want: drain},
		"idle worker":  {path: "/v1/take/q", requests: 100, want: quietPeriod},
		"probes":       {path: "/readyz", requests: 100, want: quietPeriod},
	} {
		bubble.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), drain)
			a := &activity{handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { backoff.Sleep(ctx, test.duration) })}
			var application sync.WaitGroup
			defer application.Wait()
			defer cancel()
			application.Go(func() {
				for i := 0; i < test.requests && backoff.Sleep(ctx, time.Second); i++ {
					a.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodPost, test.path, nil))
				}
			})
			began := time.Now()
			a.awaitQuiet(ctx)
			require.Equal(t, test.want, time.Since(began), name)
		})
	}
}
