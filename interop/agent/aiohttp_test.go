package agent

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// debianPython has Debian's modules, whatever PATH has.
const debianPython = "/usr/bin/python3"

// shop is clients/python/tests/service.py with its agent. The test is its backend, and so decides when the body of a
// lock (a charge) or a handler (a shipment) ends.
type shop struct {
	*site
	sidecar            *harness.Agent
	client             *client.Client
	cmd                *exec.Cmd
	lines              *bufio.Scanner
	url                string
	charges, shipments backendCalls
}

// backendCall is a request of the service that waits for its response.
type backendCall struct {
	path     string
	respond  func()
	canceled <-chan struct{}
}

type backendCalls chan backendCall

func (calls backendCalls) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	ctx, respond := context.WithCancel(r.Context())
	defer respond()
	select {
	case calls <- backendCall{r.URL.Path, respond, r.Context().Done()}:
	case <-ctx.Done():
	}
	<-ctx.Done()
}

func startShop(t *testing.T, agentFlags ...string) *shop {
	s := &shop{site: newParallelSite(t, 1), charges: make(backendCalls), shipments: make(backendCalls)}
	const find = "import importlib.util; assert importlib.util.find_spec('aiohttp')"
	if err := exec.CommandContext(s.ctx, debianPython, "-c", find).Run(); err != nil {
		testrun.Missing(t, fmt.Errorf("find python3-aiohttp: %w", err))
	}
	routes := http.NewServeMux()
	routes.Handle("/charge/", s.charges)
	routes.Handle("/ship/", s.shipments)
	backend := httptest.NewServer(routes)
	t.Cleanup(backend.Close)

	s.client = s.lastingClient()
	s.sidecar = s.agent(agentFlags...)
	s.cmd = s.pythonCommand(debianPython, "service.py", s.sidecar.URL)
	s.cmd.Env = append(s.cmd.Env, "BACKEND_URL="+backend.URL)
	s.lines = s.startPython(s.cmd)
	require.True(t, s.lines.Scan(), "the service has not started")
	s.url = s.lines.Text()
	return s
}

// call returns the body of the service's response, or the text of an error.
func (s *shop) call(ctx context.Context, method, path string) string {
	req, err := http.NewRequestWithContext(ctx, method, s.url+path, nil)
	if err != nil {
		return err.Error()
	}
	req.Close = true // aiohttp's shutdown can wait for an idle connection
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return err.Error()
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		return err.Error()
	}
	return string(body)
}

// order starts a request. Its result is the order's number, "timeout", or the name of the client's error.
func (s *shop) order(ctx context.Context, name string) <-chan string {
	result := make(chan string, 1)
	go func() { result <- s.call(ctx, http.MethodPost, "/orders/"+name) }()
	return result
}

func (s *shop) next(calls backendCalls) (call backendCall) {
	s.t.Helper()
	select {
	case call = <-calls:
	case <-s.ctx.Done():
		s.t.Fatal("the service has not called its backend")
	}
	return call
}

func (s *shop) expect(calls backendCalls, path string) backendCall {
	s.t.Helper()
	call := s.next(calls)
	require.Equal(s.t, path, call.path)
	return call
}

func (s *shop) awaitCanceled(call backendCall) {
	s.t.Helper()
	<-call.canceled // at the latest when the end of s.ctx kills the service
	require.NoError(s.t, s.ctx.Err(), "%s was not canceled", call.path)
}

func (s *shop) await(what string, done func() bool) {
	s.t.Helper()
	for !done() {
		require.True(s.t, pause(s.ctx, 20*time.Millisecond), what)
	}
}

func (s *shop) awaitOpenOrders(n int) {
	s.t.Helper()
	s.await("open orders", func() bool { return s.call(s.ctx, http.MethodGet, "/open") == strconv.Itoa(n) })
}

// contenders counts the holder and the waiters of the service's lock in the cluster.
func (s *shop) contenders() int {
	keys, err := s.client.Get(s.ctx, "ledger/", client.Prefix())
	require.NoError(s.t, err)
	return len(keys.KVs)
}

// occupy leaves the order "first" in its handler, and "second" in the body of the lock.
func (s *shop) occupy() (shipment, charge backendCall, second <-chan string) {
	first := s.order(s.ctx, "first")
	s.expect(s.charges, "/charge/first").respond()
	require.Equal(s.t, "1", <-first)
	shipment = s.expect(s.shipments, "/ship/first/attempt/1")
	second = s.order(s.ctx, "second")
	charge = s.expect(s.charges, "/charge/second")
	return shipment, charge, second
}

func (s *shop) terminate() {
	require.NoError(s.t, s.cmd.Process.Signal(syscall.SIGTERM))
	require.True(s.t, s.lines.Scan(), "the service has not begun to drain")
}

func (s *shop) expectExit(jobsLeft int) {
	s.t.Helper()
	require.NoError(s.t, s.cmd.Wait())
	require.Zero(s.t, s.contenders())
	require.Equal(s.t, jobsLeft, s.countJobs(s.client, "shipments"))
}

func TestAiohttpServesABurstOnOneLock(t *testing.T) {
	const orders = 100
	s := startShop(t, longTTL)
	results := make(map[string]<-chan string)
	for i := range orders {
		name := strconv.Itoa(i)
		results["/charge/"+name] = s.order(s.ctx, name)
	}
	s.awaitOpenOrders(orders)
	for i := range orders {
		charge := s.next(s.charges)
		charge.respond()
		require.Equal(t, strconv.Itoa(i+1), <-results[charge.path])
		s.next(s.shipments).respond()
	}
	s.terminate()
	s.expectExit(0)
}

// Guarantee of agent: Python tasks.
func TestAiohttpCancelsRequestsThatTimeOutOrDisconnect(t *testing.T) {
	const orders = 10
	s := startShop(t, longTTL)
	held, err := lock.New(s.client, "ledger").Acquire(s.ctx)
	require.NoError(t, err)
	waiting, disconnectWaiters := context.WithCancel(s.ctx)
	defer disconnectWaiters()
	var impatient []<-chan string
	for range orders {
		s.order(waiting, "disconnected")
		impatient = append(impatient, s.order(s.ctx, "impatient?timeout=0.3"))
	}
	for _, result := range impatient {
		require.Equal(t, "timeout", <-result)
	}
	s.awaitOpenOrders(orders)
	s.await("the agent waits", func() bool { return s.contenders() == 2 })
	disconnectWaiters()
	s.awaitOpenOrders(0)
	s.await("the agent no longer waits", func() bool { return s.contenders() == 1 })
	require.NoError(t, held.Release(s.ctx))

	holding, disconnectHolder := context.WithCancel(s.ctx)
	defer disconnectHolder()
	s.order(holding, "holder")
	charge := s.expect(s.charges, "/charge/holder")
	last := s.order(s.ctx, "last")
	disconnectHolder()
	s.awaitCanceled(charge)
	s.expect(s.charges, "/charge/last").respond()
	require.Equal(t, "2", <-last)
}

func TestAiohttpRespondsWhileItsAgentIsFrozen(t *testing.T) {
	s := startShop(t, longTTL)
	shipment, charge, second := s.occupy()
	require.NoError(t, s.sidecar.Signal(syscall.SIGSTOP))
	require.Equal(t, "timeout", <-s.order(s.ctx, "impatient?timeout=0.3"))
	third := s.order(s.ctx, "third")
	s.awaitCanceled(charge)
	s.awaitCanceled(shipment)
	require.Equal(t, "Lost", <-second)
	s.awaitOpenOrders(1)

	require.NoError(t, s.sidecar.Signal(syscall.SIGCONT))
	s.expect(s.charges, "/charge/third").respond()
	require.Equal(t, "3", <-third)
}

func TestAiohttpOutlivesAKilledAgent(t *testing.T) {
	s := startShop(t) // the lease of the killed agent must expire
	shipment, charge, second := s.occupy()
	third := s.order(s.ctx, "third")
	s.awaitOpenOrders(2)
	s.sidecar.Kill()
	s.awaitCanceled(charge)
	s.awaitCanceled(shipment)
	require.Equal(t, "Lost", <-second)

	require.NoError(t, s.sidecar.Start(s.ctx))
	again := s.next(s.shipments)
	require.Contains(t, again.path, "/ship/first/")
	again.respond()
	s.expect(s.charges, "/charge/third").respond()
	require.Equal(t, "3", <-third)
	s.expect(s.shipments, "/ship/third/attempt/1").respond()
	s.terminate()
	s.expectExit(0)
}

func TestAiohttpLosesNothingWhenItsAgentRestarts(t *testing.T) {
	s := startShop(t, longTTL, "--drain=5m")
	shipment, charge, second := s.occupy()
	require.NoError(t, s.sidecar.Signal(syscall.SIGTERM))
	s.await("the agent drains", func() bool {
		return post(s.ctx, s.sidecar, "take/empty?wait=1ms", "", "") == http.StatusServiceUnavailable
	})
	charge.respond()
	require.Equal(t, "2", <-second)
	shipment.respond()
	require.NoError(t, s.sidecar.Wait())
	third := s.order(s.ctx, "third")
	s.awaitOpenOrders(1)

	require.NoError(t, s.sidecar.Start(s.ctx))
	s.expect(s.shipments, "/ship/second/attempt/1").respond()
	s.expect(s.charges, "/charge/third").respond()
	require.Equal(t, "3", <-third)
}

func TestAiohttpFinishesItsWorkAfterSIGTERM(t *testing.T) {
	s := startShop(t, longTTL)
	shipment, charge, second := s.occupy()
	third := s.order(s.ctx, "third")
	s.awaitOpenOrders(2)
	s.terminate()
	charge.respond()
	require.Equal(t, "2", <-second)
	s.expect(s.charges, "/charge/third").respond()
	require.Equal(t, "3", <-third)
	shipment.respond()
	s.expectExit(2) // the worker has completed its job, and has started no other
}
