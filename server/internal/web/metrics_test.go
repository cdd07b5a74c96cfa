package web

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMetricsListenerNamesTenantsWithoutALogin(t *testing.T) {
	metrics := NewMetrics(Collectors{
		Public:  func(e Emitter) { e.Gauge("total", "Of all users.", 2) },
		Tenants: func(e Emitter) { e.Gauge("share", "Of one user.", 1, "user", "ann") },
		Unnamed: func(e Emitter) { e.Gauge("share", "Of one user.", 1) },
	})
	site, monitoring, err := New(Config{Metrics: metrics, IsRoot: func(context.Context) bool { return false }})
	require.NoError(t, err)
	scrape := func(h http.Handler) string {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		require.Equal(t, http.StatusOK, w.Code)
		require.Contains(t, w.Body.String(), "\ntotal 2\n")
		return w.Body.String()
	}
	require.Contains(t, scrape(monitoring), `share{user="ann"} 1`)
	require.NotContains(t, scrape(monitoring), "\nshare 1\n")
	require.NotContains(t, scrape(site), `"ann"`)
	require.Contains(t, scrape(site), "\nshare 1\n")
}
