package gateway

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fake is a member that answers every request with its name, and probes with a status. Status 0 never answers them.
type fake struct {
	*httptest.Server
	status atomic.Int32
	full   atomic.Bool // probes are refused as at a connection limit
}

func newFake(t *testing.T, name string, start func(http.Handler) *httptest.Server) *fake {
	f := &fake{}
	f.status.Store(http.StatusOK)
	f.Server = start(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch status := f.status.Load(); {
		case r.URL.Path != "/readyz":
			_, _ = io.WriteString(w, name)
		case f.full.Load():
			http.Error(w, "latchkey: too many connections: the member accepts 1", http.StatusServiceUnavailable)
		case status == 0:
			<-r.Context().Done()
		default:
			w.WriteHeader(int(status))
		}
	}))
	t.Cleanup(f.Close)
	return f
}

// rig is a gateway whose rounds of probes the test runs itself.
type rig struct {
	t       *testing.T
	address string
	monitor monitor
}

func newRig(t *testing.T, cfg Config) *rig {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	cfg.ProbeInterval = time.Hour
	cfg.DialTimeout = cmp.Or(cfg.DialTimeout, time.Minute)
	g, err := New(t.Context(), cfg, l)
	require.NoError(t, err)
	serving, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		g.Run(t.Context(), func() { close(serving) })
	}()
	t.Cleanup(func() { <-done })
	<-serving
	return &rig{t, l.Addr().String(), monitor{cfg: g.cfg, members: &g.members, parse: g.parse}}
}

func (r *rig) round() { r.monitor.round(r.t.Context()) }

func (r *rig) dial() net.Conn {
	c, err := net.Dial("tcp", r.address)
	require.NoError(r.t, err)
	r.t.Cleanup(func() { _ = c.Close() })
	return c
}

// ask returns the name of the member behind a connection, or "closed".
func ask(c net.Conn) string {
	_, _ = io.WriteString(c, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return "closed"
	}
	defer response.Body.Close()
	name, _ := io.ReadAll(response.Body)
	return string(name)
}

// reached returns where two new connections go.
func (r *rig) reached() []string { return []string{ask(r.dial()), ask(r.dial())} }

func TestConnectionsFollowHealth(t *testing.T) {
	statuses := map[string]int32{"not ready": http.StatusServiceUnavailable}
	timeout := time.Minute
	if testrun.RealTime() { // the probe of a frozen member times out in real time
		statuses["frozen"] = 0
		timeout = DefaultDialTimeout
	}
	for name, status := range statuses {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, b := newFake(t, "a", httptest.NewServer), newFake(t, "b", httptest.NewServer)
			r := newRig(t, Config{Endpoints: []string{a.URL, strings.TrimPrefix(b.URL, "http://")}, DialTimeout: timeout})
			held := make(map[string]net.Conn)
			for range 2 {
				c := r.dial()
				held[ask(c)] = c
			}
			require.Len(t, held, 2, "members take turns")

			a.status.Store(status)
			r.round()
			require.Equal(t, []string{"b", "b"}, r.reached())
			require.Equal(t, "a", ask(held["a"]), "one failed round closes nothing")
			r.round()
			_, err := held["a"].Read(make([]byte, 1))
			require.Error(t, err)
			require.Equal(t, "b", ask(held["b"]))

			a.status.Store(http.StatusOK)
			r.round()
			require.ElementsMatch(t, []string{"a", "b"}, r.reached())
		})
	}
}

func TestWithoutAReadyMemberNothingIsClosed(t *testing.T) {
	a, b := newFake(t, "a", httptest.NewServer), newFake(t, "b", httptest.NewServer)
	r := newRig(t, Config{Endpoints: []string{a.URL, b.URL}})
	held := r.dial()
	name := ask(held)
	a.status.Store(http.StatusServiceUnavailable)
	b.status.Store(http.StatusServiceUnavailable)
	for range 2 * evictAfter {
		r.round()
	}
	require.Equal(t, name, ask(held))
	require.ElementsMatch(t, []string{"a", "b"}, r.reached())
}

func TestDeadMemberIsSkippedBeforeTheNextProbe(t *testing.T) {
	onReservedPort := func(h http.Handler) *httptest.Server { // which no other process gets after Close
		s := &httptest.Server{Listener: memnet.Listen(t), Config: &http.Server{Handler: h}}
		s.Start()
		return s
	}
	a, b := newFake(t, "a", onReservedPort), newFake(t, "b", onReservedPort)
	r := newRig(t, Config{Endpoints: []string{a.URL, b.URL}})
	a.Close()
	require.Equal(t, []string{"b", "b"}, r.reached())
	b.Close()
	require.Equal(t, "closed", ask(r.dial()))
}

func TestDiscoveryReplacesEndpoints(t *testing.T) {
	a, b := newFake(t, "a", httptest.NewServer), newFake(t, "b", httptest.NewServer)
	found, failure := []string{a.URL}, error(nil)
	r := newRig(t, Config{RefreshInterval: time.Nanosecond, Discover: func(context.Context) ([]string, error) { return found, failure }})
	found, failure = nil, io.EOF
	r.round()
	require.Equal(t, []string{"a", "a"}, r.reached())
	found, failure = []string{r.address, b.URL}, nil
	r.round()
	require.Equal(t, []string{"b", "b"}, r.reached())
}

func TestProbesOverTLS(t *testing.T) {
	a := newFake(t, "a", httptest.NewTLSServer)
	bare := []string{strings.TrimPrefix(a.URL, "https://")}
	health := func(conf *tls.Config) health {
		return newRig(t, Config{Endpoints: bare, TLS: conf}).monitor.members.all()[0].health
	}
	require.Equal(t, verdict{health: ready, speaksTLS: true}, newRig(t, Config{Endpoints: bare}).monitor.members.all()[0].verdict)
	require.Equal(t, ready, health(a.Client().Transport.(*http.Transport).TLSClientConfig))
	require.Equal(t, untrusted, health(&tls.Config{}))
	a.status.Store(http.StatusServiceUnavailable)
	require.Equal(t, unready, health(nil), "an endpoint without a scheme is probed over TLS too")
}

func TestBadEndpointsAreRejected(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	port := l.Addr().(*net.TCPAddr).Port
	for endpoint, want := range map[string]string{
		"":                                  "is not host:port",
		"127.0.0.1":                         "is not host:port",
		"127.0.0.1:70000":                   "is not host:port",
		"ftp://127.0.0.1:1":                 "is not host:port",
		"http://127.0.0.1:1/v3":             "is not host:port",
		l.Addr().String():                   "the gateway's own address",
		fmt.Sprint("localhost:", port):      "the gateway's own address",
		fmt.Sprint("http://0.0.0.0:", port): "the gateway's own address",
	} {
		_, err := New(t.Context(), Config{Endpoints: []string{endpoint}, DialTimeout: time.Minute}, l)
		require.ErrorContains(t, err, want, endpoint)
	}
}

func TestEndpointsFromSRVRecords(t *testing.T) {
	records := map[string][]*net.SRV{"etcd-client-x": {{Target: "b.test.", Port: 2}}}
	srv := SRV{Domain: "test", Service: "x", Lookup: func(_ context.Context, service, _, _ string) (string, []*net.SRV, error) {
		if records[service] == nil {
			return "", nil, &net.DNSError{IsNotFound: true}
		}
		return "", records[service], nil
	}}
	_, err := srv.Endpoints(t.Context())
	require.ErrorContains(t, err, "set insecure-discovery")

	records["etcd-client-ssl-x"] = []*net.SRV{{Target: "a.test.", Port: 1}}
	got, err := srv.Endpoints(t.Context())
	require.NoError(t, err)
	require.Equal(t, []string{"https://a.test:1"}, got)

	srv.Insecure = true
	got, err = srv.Endpoints(t.Context())
	require.NoError(t, err)
	require.Equal(t, []string{"https://a.test:1", "http://b.test:2"}, got)
}

func TestMemberAtItsConnectionLimitKeepsItsConnections(t *testing.T) {
	a, b := newFake(t, "a", httptest.NewServer), newFake(t, "b", httptest.NewServer)
	r := newRig(t, Config{Endpoints: []string{a.URL, b.URL}})
	connections := r.monitor.members.all()[0].lifetime
	a.full.Store(true)
	for range 2 * evictAfter {
		r.round()
	}
	require.NoError(t, connections.Err())
	require.Equal(t, []string{"b", "b"}, r.reached())
}
