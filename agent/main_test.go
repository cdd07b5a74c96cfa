package agent

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/grpc/test/bufconn"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestMain(m *testing.M) {
	testrun.Quiet()
	testrun.TempInMemory()
	goleak.VerifyTestMain(m)
}

// cluster is a member in virtual time, with a client of its own.
type cluster struct {
	*fixture.Member
	t *testing.T
	c *client.Client
}

func inCluster(t *testing.T, f func(*testing.T, *cluster)) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		m := fixture.Start(t, func(conf *server.Config) { conf.Auth.BcryptCost = 4 })
		f(t, &cluster{m, t, m.Client()})
	})
}

func (c *cluster) queue(name string, opts ...queue.Option) *queue.Queue[[]byte] {
	q, err := queue.Open[[]byte](c.t.Context(), c.c, name, append(opts, queue.WithCodec(client.Raw()))...)
	require.NoError(c.t, err)
	return q
}

func (c *cluster) topic(name string, opts ...pubsub.Option) *pubsub.Topic[[]byte] {
	t, err := pubsub.Open[[]byte](c.t.Context(), c.c, name, append(opts, pubsub.WithCodec(client.Raw()))...)
	require.NoError(c.t, err)
	return t
}

// sidecar is an agent with its own client, served over connections in memory.
type sidecar struct {
	*Agent
	t      *testing.T
	cut    func(time.Duration) // cuts it off from the cluster
	server *http.Server
	http   *http.Client
}

func (c *cluster) sidecar(conf Config) *sidecar { return c.sidecarWith(client.Config{}, conf) }

func (c *cluster) sidecarWith(clientConf client.Config, conf Config) *sidecar {
	own, cut := c.ClientWith(clientConf)
	s := &sidecar{Agent: New(own, conf), t: c.t, cut: func(d time.Duration) {
		cut(d)
		synctest.Wait() // until the client has noticed
	}}
	listener := bufconn.Listen(4 << 10)
	s.server = &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.RemoteAddr = "127.0.0.1:1"
		s.ServeHTTP(w, r)
	}), ReadTimeout: 2 * time.Second, WriteTimeout: 2 * time.Second} // which must not end a hold
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return listener.DialContext(ctx) }, DisableKeepAlives: true,
	}
	s.http = &http.Client{Transport: transport}
	go func() { _ = s.server.Serve(listener) }()
	c.t.Cleanup(func() {
		require.NoError(c.t, s.server.Close())
		s.Shutdown(c.t.Context())
		c.Elapse(time.Second) // net/http lingers after a body that it has not read
	})
	return s
}

// withoutPadding shows the agent that its callers read, as Linux does for local ones. A padded line fills a connection in
// memory, so the agent would block on a test that does not read.
func (s *sidecar) withoutPadding() *sidecar {
	s.backlog = func(*http.Request) (int, bool) { return 0, true }
	return s
}

// reply is a response, whose body is read on demand.
type reply struct {
	*http.Response
	t     *testing.T
	lines *bufio.Reader
}

// fields has those of all responses.
type fields struct {
	Event, Stopping, Cause, Receipt, ID, Data, Group, Tenant, Key, Type, Detail, State string

	Token, Until      int64
	Attempt, Priority int
	Attempts          int
	Duplicate, Vacant bool
	Paused, Removed   bool
	Canceled, Broken  bool
	Arrival           arrival
	Batch             batchStatus
	RetryMS           int64 `json:"retry_ms"`
	SnoozeMS          int64 `json:"snooze_ms"`
	Due, Ended        time.Time
	Result, Progress  json.RawMessage
	Time              time.Time
	Headers           map[string]string
	ValidMS           int64  `json:"valid_ms"`
	LastError         string `json:"last_error"`
	Base64            []byte `json:"data_base64"`
}

// start makes a request such as "POST lock/a" in the background. headers are names and values in turn. The channel gets nil
// if ctx ends first.
func (s *sidecar) start(ctx context.Context, request, body string, headers ...string) <-chan *reply {
	method, path, _ := strings.Cut(request, " ")
	req, err := http.NewRequestWithContext(ctx, method, "http://localhost/v1/"+path, strings.NewReader(body))
	require.NoError(s.t, err)
	for i := 0; i < len(headers); i += 2 {
		req.Header.Add(headers[i], headers[i+1])
	}
	replies := make(chan *reply, 1)
	go func() {
		defer close(replies)
		if res, err := s.http.Do(req); err == nil { //nolint:bodyclose // ctx ends with the test
			replies <- &reply{res, s.t, bufio.NewReader(res.Body)}
		}
	}()
	return replies
}

// waiter starts a request, and returns once it waits.
func (s *sidecar) waiter(request string) <-chan *reply {
	replies := s.start(s.t.Context(), request, "")
	synctest.Wait()
	return replies
}

// await fails the test if the response takes more than a minute.
func await(t *testing.T, replies <-chan *reply, status int) *reply {
	t.Helper()
	select {
	case r := <-replies:
		require.NotNil(t, r)
		if r.StatusCode != status {
			body, _ := r.lines.ReadString('\n')
			require.Equal(t, status, r.StatusCode, body)
		}
		return r
	case <-time.After(time.Minute):
		require.FailNow(t, "no response")
		return nil
	}
}

func (s *sidecar) do(status int, request, body string, headers ...string) *reply {
	s.t.Helper()
	return await(s.t, s.start(s.t.Context(), request, body, headers...), status)
}

// refused expects a type of problem, and returns its fields.
func (s *sidecar) refused(want problemType, request, body string, headers ...string) fields {
	s.t.Helper()
	r := s.do(want.status, request, body, headers...)
	require.Equal(s.t, "application/problem+json", r.Header.Get("Content-Type"))
	require.Equal(s.t, want.status == 429 || want.status == 503, r.Header.Get("Retry-After") != "")
	f := r.next()
	require.Equal(s.t, "urn:latchkey:"+want.name, f.Type, f.Detail)
	return f
}

func (r *reply) next() (f fields) {
	r.t.Helper()
	text, err := r.lines.ReadBytes('\n')
	require.NoError(r.t, err)
	require.NoError(r.t, json.Unmarshal(text, &f))
	return f
}

// last skips the heartbeats, and returns the line that ends the response.
func (r *reply) last() fields {
	r.t.Helper()
	for range 100 {
		if f := r.next(); f.Event != eventHeld {
			_, err := r.lines.ReadByte()
			require.ErrorIs(r.t, err, io.EOF)
			return f
		}
	}
	require.FailNow(r.t, "the hold does not end")
	return fields{}
}

// holdFor reads heartbeats for d.
func (r *reply) holdFor(d time.Duration) {
	r.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); {
		before := time.Now()
		require.Equal(r.t, eventHeld, r.next().Event)
		require.LessOrEqual(r.t, time.Since(before), time.Second)
	}
}

func (r *reply) close() {
	require.NoError(r.t, r.Body.Close())
	synctest.Wait()
}

// event returns the next Server-Sent Event, with its name in Event, and its id.
func (r *reply) event() (f fields, id string) {
	r.t.Helper()
	for range 200 {
		text, err := r.lines.ReadString('\n')
		require.NoError(r.t, err)
		switch name, value, _ := strings.Cut(strings.TrimSuffix(text, "\n"), ": "); name {
		case "event":
			f.Event = value
		case "id":
			id = value
		case "data":
			require.NoError(r.t, json.Unmarshal([]byte(value), &f))
		case "":
			if f.Event != "" || id != "" {
				return f, id
			}
		}
	}
	require.FailNow(r.t, "no event")
	return f, id
}
