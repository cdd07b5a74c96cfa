package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

func TestBadRequestsChangeNothing(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		for request, detail := range map[string]string{
			"POST enqueue/":                          "must end with a name",
			"POST enqueue/a//b":                      "invalid queue name",
			"POST enqueue/q?dealy=1s":                `unknown parameter "dealy"`,
			"POST enqueue/q?delay=1s&delay=2s":       "given 2 times",
			"POST enqueue/q?delay=5":                 `delay="5" must be a duration`,
			"POST enqueue/q?delay=-1s":               "must be a duration",
			"POST enqueue/q?group=":                  "not empty",
			"POST enqueue/q?group=%ff":               "UTF-8",
			"POST enqueue/q?group=%zz":               "invalid URL escape",
			"POST enqueue/q?priority=high":           "whole number",
			"POST enqueue/q?max-length=0":            "whole number from 1",
			"POST enqueue/q?header=a":                "NAME:VALUE",
			"POST enqueue/q?header=a:1&header=a:2":   "given twice",
			"POST enqueue/q?header=a%00b:1":          `"a\x00b" must not contain a NUL`,
			"POST publish/a:b?max-age=1h":            "invalid",
			"POST publish/t?max-age=0":               "positive duration",
			"POST take/q?wait=0":                     "must be positive",
			"POST consume/t?max-age=1h":              "group is required",
			"POST fail/R?dead=true&delay=1s":         "cannot be combined",
			"POST lock/a?release=never":              "close or explicit",
			"POST lock/a//b":                         "invalid lock name",
			"POST campaign/a//b":                     "invalid election name",
			"POST campaign/a?wait=0s":                "must be positive",
			"GET leader/a//b":                        "invalid election name",
			"GET subscribe/t?max-age=1h&from=oldest": "latest or earliest",
		} {
			require.Contains(t, s.refused(errInvalid, request, "").Detail, detail, request)
		}
		s.refused(errInvalid, "POST enqueue/q?key=a", "", "Idempotency-Key", "b")
		s.refused(errInvalid, "POST enqueue/q", "", "Idempotency-Key", "")
		s.refused(errInvalid, "POST enqueue/q", "", "Idempotency-Key", "a", "Idempotency-Key", "b")
		s.refused(errInvalid, "GET subscribe/t?max-age=1h", "", "Last-Event-ID", "7")
		s.refused(errNotFound, "POST dequeue/q", "")
		s.refused(errMethod, "GET lock/a", "")
		require.Contains(t, s.refused(errNotFound, "POST publish/t", "").Detail, "max-age")
		keys, err := c.c.Get(t.Context(), "", client.Prefix())
		require.NoError(t, err)
		require.Empty(t, keys.KVs)

		s.refused(errInvalid, "POST enqueue/q?priority=1", "")
		s.refused(errInvalid, "POST consume/t?max-age=1h&group=a/b", "")
		s.refused(errTooLarge, "POST enqueue/q", strings.Repeat("x", bodyBytesMax))
		s.refused(errTooLarge, "POST publish/t", strings.Repeat("x", bodyBytesMax))
	})
}

func TestBodyIsLimited(t *testing.T) {
	large := strings.Repeat("x", bodyBytesMax+1)
	for _, body := range []io.Reader{strings.NewReader(large), io.MultiReader(strings.NewReader(large))} { // the second has no length
		r, w := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "http://localhost/v1/enqueue/q", body), httptest.NewRecorder()
		r.RemoteAddr = "127.0.0.1:1"
		New(nil, Config{}).ServeHTTP(w, r)
		require.Equal(t, http.StatusRequestEntityTooLarge, w.Code)
	}
}

// Some clients, such as Python's, read the response only after they have sent the whole body.
func TestRefusedBodyIsReadBeforeTheResponse(t *testing.T) {
	const large = 5 << 20
	for name, test := range map[string]struct {
		path, token, expect string
		length              int64
		status, unread      int
	}{
		"too large":     {path: "enqueue/q", length: large, status: 413},
		"chunked":       {path: "enqueue/q", length: -1, status: 413},
		"bad parameter": {path: "enqueue/q?delay=soon", length: large, status: 400},
		"not yet sent":  {path: "enqueue/q", expect: "100-continue", length: large, status: 413, unread: large},
		"far too large": {path: "enqueue/q", length: 1 << 30, status: 413, unread: large},
		"no token":      {path: "enqueue/q", token: "secret", length: large, status: 401, unread: large},
	} {
		body := strings.NewReader(strings.Repeat("x", large))
		r, w := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "http://localhost/v1/"+test.path, body), httptest.NewRecorder()
		r.RemoteAddr, r.ContentLength = "127.0.0.1:1", test.length
		r.Header.Set("Expect", test.expect)
		New(nil, Config{Token: test.token}).ServeHTTP(w, r)
		require.Equal(t, test.status, w.Code, name)
		require.Equal(t, test.unread, body.Len(), name)
	}
}

func TestOpenRequestsAreLimited(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{MaxRequests: 1})
		waiter := s.waiter("POST take/q")
		s.refused(errBusy, "POST lock/a", "")
		s.do(201, "POST enqueue/q", "")
		holder := await(t, waiter, 200)
		s.do(204, "POST complete/"+holder.next().Receipt, "")
		holder.last()
		s.do(200, "POST lock/a", "")
	})
}

func TestGuard(t *testing.T) {
	const remote = "192.0.2.1:1"
	for name, test := range map[string]struct {
		token, from, host string
		headers           map[string]string
		want              int
	}{
		"local":            {want: 200},
		"remote":           {from: remote, want: 403},
		"rebound":          {host: "other.example", want: 403},
		"forwarded":        {headers: map[string]string{"X-Forwarded-For": "192.0.2.1"}, want: 403},
		"cross-site":       {headers: map[string]string{"Sec-Fetch-Site": "cross-site"}, want: 403},
		"other origin":     {headers: map[string]string{"Origin": "http://other.example"}, want: 403},
		"no token":         {token: "secret", want: 401},
		"wrong token":      {token: "secret", from: remote, headers: map[string]string{"Authorization": "Bearer secre"}, want: 401},
		"wrong scheme":     {token: "secret", from: remote, headers: map[string]string{"Authorization": "Basic secret"}, want: 401},
		"token":            {token: "secret", from: remote, host: "agent.example", headers: map[string]string{"Authorization": "bearer secret"}, want: 200},
		"token, proxy":     {token: "secret", headers: map[string]string{"Authorization": "Bearer secret", "X-Forwarded-Host": "a.example"}, want: 200},
		"token, elsewhere": {token: "secret", headers: map[string]string{"Authorization": "Bearer secret", "Sec-Fetch-Site": "cross-site"}, want: 403},
	} {
		r, w := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/v1/openapi.json", nil), httptest.NewRecorder()
		r.RemoteAddr, r.Host = cmp.Or(test.from, "127.0.0.1:1"), cmp.Or(test.host, "localhost:2391")
		for name, value := range test.headers {
			r.Header.Set(name, value)
		}
		New(nil, Config{Token: test.token}).ServeHTTP(w, r)
		require.Equal(t, test.want, w.Code, name)
	}
}

// The agent has no client and is draining, so it could serve no request for a hold.
func TestRouteOfAHoldGivesTheAgentsTime(t *testing.T) {
	a := New(nil, Config{})
	a.drain()
	for _, route := range []string{"lock", "campaign", "take", "consume"} {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "http://localhost/v1/"+route+"/a?clock=only", nil)
		r.RemoteAddr = "127.0.0.1:1"
		w := httptest.NewRecorder()
		before := time.Now().Truncate(time.Millisecond)
		a.ServeHTTP(w, r)
		require.Equal(t, http.StatusNoContent, w.Code, route)
		milliseconds, err := strconv.ParseInt(w.Header().Get("Latchkey-Time"), 10, 64)
		require.NoError(t, err)
		require.WithinRange(t, time.UnixMilli(milliseconds), before, time.Now())
	}
}

func TestProbesNeedNoToken(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{Token: "secret"})
		expect := func(ready int) {
			t.Helper()
			for path, want := range map[string]int{"/healthz": 200, "/livez": 200, "/readyz": ready, "/v1/openapi.json": 401} {
				w := httptest.NewRecorder()
				s.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil)) // from another machine
				require.Equal(t, want, w.Code, path)
			}
		}
		expect(200)
		s.cut(5 * time.Second)
		expect(503)
		c.Elapse(15 * time.Second)
		expect(200)
		s.Shutdown(t.Context())
		expect(503)
	})
}

func TestUncertainWritesHaveTheirOwnType(t *testing.T) {
	err := fmt.Errorf("%w: %w", client.ErrUncertain, client.ErrNoSpace)
	require.Equal(t, errUncertain, typeOf(written(err)))
	require.Equal(t, errNoSpace, typeOf(err))
	require.Equal(t, errUnavailable, typeOf(client.ErrUncertain))
}

func TestFullPrefixIsNamed(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		require.NoError(t, c.Client().SetQuota(t.Context(), "q/mail/", 64<<10))
		s.do(201, "POST enqueue/mail", "")
		large := strings.Repeat("x", 64<<10)
		require.Regexp(t, `prefix "q/mail/" uses \d+ .*65536.*raise the quota`, s.refused(errNoSpace, "POST enqueue/mail", large).Detail)
		s.do(201, "POST enqueue/other", large)
	})
}

// interop/agent checks requests and responses against the document.
func TestDocumentHasEveryRouteAndParameter(t *testing.T) {
	type parameter struct {
		Name, In string
		Ref      string `json:"$ref"`
	}
	var doc struct {
		Paths      map[string]map[string]struct{ Parameters []parameter }
		Components struct{ Parameters map[string]parameter }
	}
	require.NoError(t, json.Unmarshal(openAPI, &doc))
	delete(doc.Paths, "/v1/openapi.json")
	require.Contains(t, doc.Paths, streamPath)
	delete(doc.Paths, streamPath)
	for probe := range probes {
		require.Contains(t, doc.Paths, probe)
		delete(doc.Paths, probe)
	}
	require.Len(t, doc.Paths, len(routes))
	for template, methods := range doc.Paths {
		route := routes[path.Base(path.Dir(template))]
		var params []string
		require.Contains(t, methods, strings.ToLower(route.method), template)
		for _, p := range methods[strings.ToLower(route.method)].Parameters {
			if p = cmp.Or(doc.Components.Parameters[path.Base(p.Ref)], p); p.In == "query" {
				params = append(params, p.Name)
				require.Contains(t, rules, p.Name)
			}
		}
		require.ElementsMatch(t, strings.Fields(route.params), params, template)
	}
}

func TestTokenThatCanBeReplacedIsAnOutage(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		token := func(context.Context) (string, error) { return "", context.DeadlineExceeded }
		c.sidecarWith(client.Config{Token: token}, Config{}).refused(errUnavailable, "POST take/q", "")
	})
}
