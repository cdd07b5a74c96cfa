//go:build integration

package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	patience = time.Minute
	traceID  = "4bf92f3577b34da6a3ce929d0e0e4736"
	tea      = `{"item":"tea","cents":450}`
)

// The token ends in a newline, as one does that was made with echo.
var secrets = map[string]string{"SHOP_PASSWORD": "secret", "SHOP_API_TOKEN": "token\n"}

// site is a cluster with TLS and authentication, and a caller of the service.
type site struct {
	t       *testing.T
	cluster *servertest.Cluster
	root    *client.Client
	args    []string
	caller  *http.Client
	spans   *tracetest.SpanRecorder
}

func newSite(t *testing.T) *site {
	cert := newCertificate(t)
	cluster := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
		c.ClientTLS, c.Auth.BcryptCost = server.TLS{CertFile: cert.file, KeyFile: cert.keyFile}, 4
	}))
	cluster.UseTLS(&tls.Config{RootCAs: cert.pool})
	c, ctx := cluster.Client(), t.Context()
	require.NoError(t, errors.Join(
		c.AddUser(ctx, "root", "root"), c.GrantRole(ctx, "root", "root"),
		c.AddRole(ctx, "shop"), c.GrantPermission(ctx, "shop", client.ReadWrite, "shop/", client.Prefix()),
		c.AddUser(ctx, "shop", "secret"), c.GrantRole(ctx, "shop", "shop"), c.EnableAuth(ctx),
	))
	root, err := client.New(client.Config{Endpoints: cluster.Endpoints(), TLS: &tls.Config{RootCAs: cert.pool}, Username: "root", Password: "root"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, root.Close()) })
	jar, err := cookiejar.New(nil)
	require.NoError(t, err)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: cert.pool}, DisableKeepAlives: true, ForceAttemptHTTP2: true}
	return &site{
		t: t, cluster: cluster, root: root, spans: tracetest.NewSpanRecorder(), caller: &http.Client{Transport: transport, Jar: jar, Timeout: patience},
		args: []string{
			"-endpoints", cluster.Endpoints()[0], "-ca", cert.file, "-user", "shop", "-tls-cert", cert.file, "-tls-key", cert.keyFile,
			"-listen", "127.0.0.1:0", "-admin-listen", "127.0.0.1:0", "-clean-every", "20ms",
		},
	}
}

// instance is one running service.
type instance struct {
	api, admin string
	signal     context.CancelFunc // SIGTERM
	wait       func() error
	leads      context.Context // ends when it first leads
}

func (s *site) start(change func(*config), args ...string) instance {
	leads, elected := context.WithTimeout(s.t.Context(), patience)
	s.t.Cleanup(elected)
	log := slog.New(slog.NewTextHandler(s.t.Output(), &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.MessageKey && a.Value.String() == "leading" {
			elected()
		}
		return a
	}}))
	conf, err := configure(append(s.args, args...), func(name string) string { return secrets[name] }, log)
	require.NoError(s.t, err)
	change(&conf)
	ctx, cancel := context.WithCancel(s.t.Context())
	result := make(chan error, 1)
	go func() { result <- run(ctx, conf, sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(s.spans))) }()
	in := instance{"https://" + conf.api.Addr().String(), "https://" + conf.admin.Addr().String(), cancel, sync.OnceValue(func() error { return <-result }), leads}
	s.t.Cleanup(func() { _ = in.wait() })
	return in
}

// call returns the status and the body as one text, or the error.
func (s *site) call(method, url, body string, header ...string) string {
	req, err := http.NewRequestWithContext(s.t.Context(), method, url, strings.NewReader(body))
	require.NoError(s.t, err)
	req.Header.Set("Authorization", "Bearer token")
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := s.caller.Do(req)
	if err != nil {
		return "error: " + err.Error()
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body) // a short one fails the comparison
	return resp.Status + ": " + string(text)
}

func (s *site) awaitLeader(in instance) {
	s.t.Helper()
	<-in.leads.Done()
	require.Contains(s.t, s.call("GET", in.admin+"/leader", ""), "200 ")
}

// awaitOrder waits until the first order has gone through the statuses, and through no other. A deleted one has none.
func (s *site) awaitOrder(statuses ...string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	for ev, err := range s.root.Watch(ctx, "shop/orders/1", client.FromRevision(1)) {
		require.NoError(s.t, err, "waiting for %q", statuses)
		var o order
		if ev.Type == client.EventPut {
			require.NoError(s.t, json.Unmarshal(ev.KV.Value, &o))
		}
		require.Equal(s.t, statuses[0], o.Status)
		if statuses = statuses[1:]; len(statuses) == 0 {
			return
		}
	}
}

func TestAnOrderIsPaidShippedAndObserved(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	var charges atomic.Int32
	in := s.start(func(c *config) { c.charge = func(context.Context, string, int) error { charges.Add(1); return nil } })
	url := in.api + "/orders/1"
	require.Contains(t, s.call("PUT", url, tea, "Authorization", "Bearer wrong"), "401 ")
	require.Contains(t, s.call("PUT", url, `{"item":"tea"}`), "400 ")
	require.Contains(t, s.call("PUT", url, `{`), "400 ")
	require.Contains(t, s.call("PUT", url+"%2F2", tea), "400 ")
	require.Contains(t, s.call("GET", url, ""), "404 ")

	require.Contains(t, s.call("PUT", url, tea, "Traceparent", "00-"+traceID+"-00f067aa0ba902b7-01"), `"accepted"`)
	s.awaitOrder("accepted", "paid", "shipped")
	require.Contains(t, s.call("GET", url, ""), `"shipped"`)
	require.Contains(t, s.call("PUT", url, tea), `"shipped"`)
	require.Contains(t, s.call("PUT", url, `{"item":"coffee","cents":450}`), "409 ")

	require.Contains(t, s.call("GET", in.admin+"/healthz", ""), "200 ")
	require.Contains(t, s.call("GET", in.admin+"/readyz", ""), "200 ")
	require.Contains(t, s.call("GET", in.admin+"/metrics", ""), `latchkey_client_sent_total{name="payments"`)
	require.NotContains(t, s.call("GET", in.admin+"/console/keys", ""), "orders/")
	s.call("POST", in.admin+"/console/login", "user=shop&password=secret", "Content-Type", "application/x-www-form-urlencoded")
	require.Contains(t, s.call("GET", in.admin+"/console/keys", ""), "orders/")

	in.signal()
	require.NoError(t, in.wait())
	require.EqualValues(t, 1, charges.Load())
	var trace []string
	for _, span := range s.spans.Ended() {
		if span.SpanContext().TraceID().String() == traceID {
			trace = append(trace, span.Name())
		}
	}
	require.Subset(t, trace, []string{"PUT /orders/{id}", "send payments", "process payments", "send paid", "process paid"})
}

// The old instance gets SIGTERM while it leads and runs a job.
func TestADeployInterruptsNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	started, finish := make(chan struct{}), make(chan struct{})
	var charges atomic.Int32
	slow := func(c *config) {
		c.charge = func(ctx context.Context, _ string, _ int) error {
			if charges.Add(1) == 1 {
				close(started)
			}
			select {
			case <-finish:
			case <-ctx.Done():
			}
			return ctx.Err()
		}
	}
	old := s.start(slow)
	s.awaitLeader(old)
	require.Contains(t, s.call("PUT", old.api+"/orders/1", tea), "200 ")
	<-started
	next := s.start(slow, "-keep", "0s")
	require.Contains(t, s.call("GET", next.admin+"/leader", ""), "503 ")

	old.signal()
	s.awaitLeader(next)
	require.Contains(t, s.call("GET", next.api+"/orders/1", ""), `"accepted"`)
	close(finish)
	require.NoError(t, old.wait())
	s.awaitOrder("accepted", "paid", "shipped", "") // the new leader deletes it
	require.EqualValues(t, 1, charges.Load())
}

func TestAnOutageEndsNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	in := s.start(func(*config) {})
	s.awaitLeader(in)
	s.cluster.Kill(0)
	readiness := make(chan string, 1)
	go func() { readiness <- s.call("GET", in.admin+"/readyz", "") }()
	require.Contains(t, s.call("PUT", in.api+"/orders/1", tea), "503 ")
	require.Contains(t, <-readiness, "503 ")
	require.Contains(t, s.call("GET", in.admin+"/healthz", ""), "200 ")
	s.cluster.Restart(0)
	response := "503 "
	for n := 0; n < 10 && strings.HasPrefix(response, "503 "); n++ { // as the response advises
		response = s.call("PUT", in.api+"/orders/1", tea)
	}
	require.Contains(t, response, "200 ")
	s.awaitOrder("accepted", "paid", "shipped")
}

func TestAWrongPasswordEndsTheStart(t *testing.T) {
	t.Parallel()
	in := newSite(t).start(func(c *config) { c.cluster.Password = "wrong" })
	require.ErrorIs(t, in.wait(), client.ErrUnauthenticated)
}
