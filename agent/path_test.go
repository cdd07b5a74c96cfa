package agent

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// Guarantee of agent: Names behind a proxy.
func TestChangedPathChangesNothing(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		for verb, route := range routes {
			for _, name := range []string{"%2Fa", "a%2F", ".%2Fa", "b%2F..%2Fa", "%2561", "a%3F", "a%23b", "A", "%C3%A4", ""} {
				refusal := s.refused(errInvalid, route.method+" "+verb+"/a", "", pathHeader, "/v1/"+verb+"/"+name)
				require.Contains(t, refusal.Detail, "forward the path unchanged")
			}
		}
		s.refused(errInvalid, "POST enqueue/a", "", pathHeader, "/v1/lock/a")
		s.refused(errInvalid, "POST enqueue/a", "", pathHeader, "/v1/enqueue/a", pathHeader, "/v1/enqueue/b")
		require.Contains(t, s.refused(errInvalid, "POST lock/a", "", pathHeader, "/v1/lock/%zz").Detail, "percent-encoded")
		for _, query := range []string{"", "?group=h", "?group=g&group=g"} {
			refusal := s.refused(errInvalid, "POST enqueue/a"+query, "", pathHeader, "/v1/enqueue/a?group=g")
			require.Contains(t, refusal.Detail, "forward the query unchanged")
		}
		keys, err := c.c.Get(t.Context(), "", client.Prefix())
		require.NoError(t, err)
		require.Empty(t, keys.KVs)
	})
}

// A subscriber would take a 200 without events for an outage, and retry forever.
func TestChangedPathReachesNoRouteWithoutAName(t *testing.T) {
	for _, path := range []string{"/healthz", "/v1/openapi.json", "/"} {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost"+path, nil)
		r.RemoteAddr = "127.0.0.1:1"
		r.Header.Set(pathHeader, "/v1/subscribe/..%2F.."+path)
		w := httptest.NewRecorder()
		New(nil, Config{}).ServeHTTP(w, r)
		require.Equal(t, http.StatusBadRequest, w.Code, path)
	}
}

func TestNameMayEndInASlash(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		for _, path := range []string{"lock/a", "lock/a/", "lock//", "campaign/%2Fb%2F"} {
			s.do(200, "POST "+path, "")
		}
		s.refused(errHeld, "POST lock/a%2F?wait=0s", "")
		var held []string
		for info, err := range lock.List(t.Context(), c.c, "") {
			require.NoError(t, err)
			held = append(held, info.Name)
		}
		require.Equal(t, []string{"/", "/b/", "a", "a/"}, held)
	})
}

func TestPathMayBeEncodedDifferently(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		for sent, received := range map[string]string{
			"%2Fa%2Fb": "/a/b", "%C3%A4": "%c3%a4", "b%2Bc": "b+c", "c+d": "c%2Bd", "dog": "%64og", "e%252F%3F%23": "e%252F%3f%23",
			"f?wait=1s": "f?release=close&wait=%31s",
		} {
			s.do(200, "POST lock/"+received, "", pathHeader, "/v1/lock/"+sent)
		}
	})
}
