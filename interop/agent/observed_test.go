package agent

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/agent"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// observedAgent is an agent in this process. It reports what a caller has left open, and delays requests or grants.
type observedAgent struct {
	site   *site
	client *client.Client
	agent  *agent.Agent
	server *httptest.Server

	requests    atomic.Int64 // all that have arrived
	open        atomic.Int64 // those that have not ended
	grants      atomic.Int64 // responses with a receipt
	verdicts    atomic.Int64 // receipts that have come back
	frozen      atomic.Bool  // new requests wait
	delayGrants atomic.Bool  // a grant is sent only when its caller has canceled the request

	mu       sync.Mutex
	receipts map[string]bool // granted, and not yet named by a request
}

func (s *site) observedAgent(conf agent.Config) *observedAgent {
	c := s.lastingClient()
	o := &observedAgent{site: s, client: c, agent: agent.New(c, conf), receipts: make(map[string]bool)}
	o.server = httptest.NewServer(o)
	s.t.Cleanup(func() {
		o.frozen.Store(false)
		o.agent.Shutdown(s.t.Context())
		o.server.Close()
	})
	return o
}

// lastingClient returns a client whose session outlasts the test.
func (s *site) lastingClient() *client.Client {
	log := slog.New(slog.NewTextHandler(s.t.Output(), nil))
	c, err := client.New(client.Config{Endpoints: s.Endpoints(), SessionTTL: 10 * time.Minute, Logger: log})
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = c.Close() })
	return c
}

// countJobs returns how many jobs of a queue are not completed.
func (s *site) countJobs(c *client.Client, name string) int {
	q, err := queue.Open[[]byte](s.ctx, c, name)
	require.NoError(s.t, err)
	stats, err := q.Stats(s.ctx)
	require.NoError(s.t, err)
	return stats.Ready + stats.Delayed + stats.Running + stats.Dead
}

func (o *observedAgent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	o.requests.Add(1)
	o.open.Add(1)
	defer o.open.Add(-1)
	for o.frozen.Load() {
		if !pause(o.site.ctx, 20*time.Millisecond) {
			return
		}
	}
	o.recordVerdict(path.Base(r.URL.Path))
	o.agent.ServeHTTP(grantWriter{w, r.Context(), o}, r)
}

// run executes a line of the function ask in clients/python/tests/aio/case.py.
func (o *observedAgent) run(command string) int {
	s := o.site
	words := strings.Fields(command)
	switch words[0] {
	case "requests":
		return int(o.requests.Load())
	case "open":
		return int(o.open.Load())
	case "grants":
		return int(o.grants.Load())
	case "verdicts":
		return int(o.verdicts.Load())
	case "receipts":
		o.mu.Lock()
		defer o.mu.Unlock()
		return len(o.receipts)
	case "jobs": // QUEUE
		return s.countJobs(o.client, words[1])
	case "freeze":
		o.frozen.Store(true)
	case "delay-grants":
		o.delayGrants.Store(true)
	case "resume":
		o.frozen.Store(false)
		o.delayGrants.Store(false)
	case "disconnect":
		o.server.CloseClientConnections()
	case "break": // LOCK TOKEN
		token, err := strconv.ParseInt(words[2], 10, 64)
		require.NoError(s.t, err)
		require.NoError(s.t, lock.Break(s.ctx, o.client, words[1], fence.Token(token), lock.AtOnce()))
	case "enqueue-with-timeout": // QUEUE
		q, err := queue.Open[int](s.ctx, o.client, words[1])
		require.NoError(s.t, err)
		_, err = q.Enqueue(s.ctx, 0, queue.Timeout(2*time.Second))
		require.NoError(s.t, err)
	default:
		s.t.Fatalf("unknown command %q", command)
	}
	return 0
}

// grantWriter records the receipt of a response.
type grantWriter struct {
	http.ResponseWriter
	request  context.Context
	observer *observedAgent
}

func (w grantWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w grantWriter) Write(part []byte) (int, error) {
	var l line
	if json.Unmarshal(part, &l) == nil && l.Receipt != "" {
		w.observer.recordGrant(w.request, l.Receipt)
	}
	return w.ResponseWriter.Write(part)
}

func (o *observedAgent) recordGrant(request context.Context, receipt string) {
	o.mu.Lock()
	o.receipts[receipt] = true
	o.mu.Unlock()
	o.grants.Add(1)
	if o.delayGrants.Load() {
		<-request.Done()
	}
}

// recordVerdict does nothing unless name is an outstanding receipt.
func (o *observedAgent) recordVerdict(name string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.receipts[name] {
		delete(o.receipts, name)
		o.verdicts.Add(1)
	}
}
