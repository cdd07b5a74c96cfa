//go:build integration

package web_test

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/ports"
	"github.com/latchkey-go/latchkey/server"
)

func freeURL(t testing.TB) (url, addr string) {
	addr = ports.Addr(t)
	return "http://" + addr, addr
}

// TestAddressesOfTheirOwn has plain HTTP, and metrics, on other addresses than gRPC.
func TestAddressesOfTheirOwn(t *testing.T) {
	httpURL, httpAddr := freeURL(t)
	metricsURL, metricsAddr := freeURL(t)
	a := newAsker(t, false, func(c *server.Config) {
		c.Web.ListenClientHTTPURLs, c.Web.ListenMetricsURLs, c.Web.Pprof = []string{httpURL}, []string{metricsURL}, true
	})
	c, err := client.New(client.Config{Endpoints: []string{a.addr}})
	require.NoError(t, err)
	_, err = c.Put(t.Context(), "a", []byte("1"))
	require.NoError(t, err)
	require.NoError(t, c.Close())
	_, err = a.http.Get("http://" + a.addr + "/health") //nolint:bodyclose // there must be no response
	require.Error(t, err, "the clients' address serves gRPC alone")

	a.addr = httpAddr
	status, _, _ := a.do("POST", "/v3/kv/range", `{"key":"YQ=="}`)
	require.Equal(t, 200, status)
	_, next := a.stream("/v3/watch", `{"create_request":{"key":"YQ=="}}`)
	require.Contains(t, next(), "created")
	for _, path := range []string{"/debug/pprof/", "/debug/pprof/goroutine?debug=1", "/debug/pprof/heap", "/debug/pprof/trace?seconds=0.01", "/metrics"} {
		status, answer, _ := a.do("GET", path, "")
		require.Equal(t, 200, status, path)
		require.NotEmpty(t, answer)
	}
	a.addr = metricsAddr
	for path, want := range map[string]int{"/metrics": 200, "/health": 200, "/livez": 200, "/readyz": 200, "/version": 404, "/v3/kv/range": 404, "/debug/vars": 404, "/debug/pprof/": 404} {
		status, _, _ := a.do("GET", path, "")
		require.Equal(t, want, status, path)
	}
}

// TestUnixSocket serves clients on sockets in the file system, in both forms of URLs.
func TestUnixSocket(t *testing.T) {
	t.Chdir(t.TempDir())
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path) // a process that was killed leaves its socket behind
	require.NoError(t, err)
	l.(*net.UnixListener).SetUnlinkOnClose(false)
	require.NoError(t, l.Close())
	start := func(dir string) (*server.Server, error) {
		return server.Start(t.Context(), server.Config{
			DataDir: dir, ListenPeerURLs: []string{"http://127.0.0.1:0"},
			ListenClientURLs: []string{"unix://" + path, "unix://localhost:2379"},
		})
	}
	s, err := start(t.TempDir())
	require.NoError(t, err)
	<-s.Ready()
	_, err = start(t.TempDir())
	require.ErrorContains(t, err, "in use")
	members, err := s.Client().Members(t.Context())
	require.NoError(t, err)
	require.Equal(t, []string{"unix://" + path, "unix://localhost:2379"}, members[0].ClientURLs)
	for _, url := range members[0].ClientURLs {
		c, err := client.New(client.Config{Endpoints: []string{url}})
		require.NoError(t, err)
		_, err = c.Put(t.Context(), "a", []byte(url))
		require.NoError(t, err)
		require.NoError(t, c.Close())
	}
	web := &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", path)
	}}}
	r, err := web.Get("http://x/health")
	require.NoError(t, err)
	require.NoError(t, r.Body.Close())
	require.Equal(t, 200, r.StatusCode)
	web.CloseIdleConnections()
	require.NoError(t, s.Stop(t.Context()))
	require.NoFileExists(t, path)

	require.NoError(t, os.WriteFile(path, []byte("precious"), 0o600))
	_, err = start(t.TempDir())
	require.ErrorContains(t, err, "is not a socket")
	require.FileExists(t, path)
}

// TestTLS asks over TLS, in both versions of HTTP, on all kinds of addresses.
func TestTLS(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	_, https := freeURL(t)
	_, metrics := freeURL(t)
	s, err := server.Start(t.Context(), server.Config{
		DataDir: t.TempDir(), ListenPeerURLs: []string{"http://127.0.0.1:0"}, ClientTLS: server.TLS{Auto: true},
		ListenClientURLs: []string{"https://" + https, "unixs://" + path},
		Web:              server.Web{ListenMetricsURLs: []string{"https://" + metrics}, HostWhitelist: []string{"none"}},
	})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Stop(t.Context())) }()
	<-s.Ready()
	trusting := &tls.Config{InsecureSkipVerify: true}
	for _, major := range []int{1, 2} {
		for _, network := range []string{"tcp", "unix"} {
			tr := &http.Transport{TLSClientConfig: trusting, Protocols: new(http.Protocols)}
			tr.Protocols.SetHTTP1(major == 1)
			tr.Protocols.SetHTTP2(major == 2)
			if network == "unix" {
				tr.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
					return (&net.Dialer{}).DialContext(ctx, "unix", path)
				}
			}
			c := &http.Client{Transport: tr, Timeout: testTimeout}
			r, err := c.Post("https://"+https+"/v3/kv/range", "", strings.NewReader(`{"key":"YQ=="}`))
			require.NoError(t, err)
			require.NoError(t, r.Body.Close())
			require.Equal(t, 200, r.StatusCode)
			require.Equal(t, major, r.ProtoMajor)
			if network == "tcp" {
				r, err = c.Get("https://" + metrics + "/health")
				require.NoError(t, err)
				require.NoError(t, r.Body.Close())
				require.Equal(t, 200, r.StatusCode)
			}
			tr.CloseIdleConnections()
		}
	}
	for _, url := range []string{"https://" + https, "unixs://" + path} {
		c, err := client.New(client.Config{Endpoints: []string{url}, TLS: trusting})
		require.NoError(t, err)
		members, err := c.Members(t.Context())
		require.NoError(t, err)
		require.Equal(t, []string{"https://" + https, "unixs://" + path}, members[0].ClientURLs)
		require.NoError(t, c.Close())
	}
}
