// Package push_test runs the manual's workers with --url against a handler that uses CloudEvents' Go SDK.
package push_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	cloudevents "github.com/cloudevents/sdk-go/v2"
	"github.com/cloudevents/sdk-go/v2/extensions"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	handlerVariable = "PUSH_HANDLER_ADDR" // makes the test binary the handler
	traceparent     = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
	groups          = 6
	rounds          = 4
	perRound        = 20 // events for each group
)

func TestMain(m *testing.M) {
	if addr := os.Getenv(handlerVariable); addr != "" {
		fmt.Fprintln(os.Stderr, handle(addr))
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// received is what the SDK has decoded of an event.
type received struct {
	ID, Type, Source, Key, Attempt, Trace string
	Time                                  time.Time
	Number                                int
}

// handle prints a line for each valid event.
func handle(addr string) error {
	protocol, err := cloudevents.NewHTTP()
	if err != nil {
		return err
	}
	receiver, err := cloudevents.NewHTTPReceiveHandler(context.Background(), protocol, func(e cloudevents.Event) error {
		trace, _ := extensions.GetDistributedTracingExtension(e)
		r := received{
			ID: e.ID(), Type: e.Type(), Source: e.Source(), Time: e.Time(), Trace: trace.TraceParent,
			Key: fmt.Sprint(e.Extensions()["partitionkey"]), Attempt: fmt.Sprint(e.Extensions()["attempt"]),
		}
		if err := e.DataAs(&r.Number); err != nil {
			return err
		}
		<-time.After(10 * time.Millisecond) // so that a kill finds requests in flight
		return json.NewEncoder(os.Stdout).Encode(r)
	})
	if err != nil {
		return err
	}
	return http.ListenAndServe(addr, receiver)
}

// start starts a process, and returns a function that sends it SIGKILL.
func start(t *testing.T, stdout *os.File, variable string, argv ...string) (kill func()) {
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), variable), stdout, t.Output()
	require.NoError(t, harness.StartChild(cmd, syscall.SIGKILL))
	kill = func() {
		_ = cmd.Process.Kill() // it may have been killed before
		_ = cmd.Wait()
	}
	t.Cleanup(kill)
	return kill
}

// manualCommand returns the arguments of the manual's example of a command, with another handler's address.
func manualCommand(t *testing.T, command, addr string) []string {
	page, err := os.ReadFile("../../docs/extras.md")
	require.NoError(t, err)
	m := regexp.MustCompile(`(?m)^latchkey (` + command + ` .*--url.*)$`).FindSubmatch(page)
	require.NotNil(t, m, command)
	return strings.Fields(strings.ReplaceAll(string(m[1]), "127.0.0.1:8080", addr))
}

// subject is a queue or a topic.
type subject struct {
	command, kind, source string
	repeatsMax            int // how far a group can go back after a crash
	send                  func(key string, number int) (id string)
}

func subjects(t *testing.T, c *client.Client) []subject {
	ctx := t.Context()
	q, err := queue.Open[int](ctx, c, "mail")
	require.NoError(t, err)
	topic, err := pubsub.Open[int](ctx, c, "shop/orders", pubsub.MaxAge(time.Hour))
	require.NoError(t, err)
	return []subject{
		{"queue work", "latchkey.job", "/queues/mail", 1, func(key string, number int) string {
			id, err := q.Enqueue(ctx, number, queue.Group(key), queue.Header("traceparent", traceparent))
			require.NoError(t, err)
			return string(id)
		}},
		{"topic work", "latchkey.message", "/topics/shop/orders", rounds * perRound, func(key string, number int) string {
			offset, err := topic.Publish(ctx, number, pubsub.Key(key), pubsub.WithHeader("traceparent", traceparent))
			require.NoError(t, err)
			for m, err := range topic.Retained(ctx, pubsub.After(pubsub.Offset{Revision: offset.Revision - 1, Index: math.MaxUint64})) {
				require.NoError(t, err)
				return m.UID()
			}
			return ""
		}},
	}
}

func TestPushSurvivesKills(t *testing.T) {
	latchkey, err := harness.Build(t.Context(), harness.ToolLatchkey)
	require.NoError(t, err)
	for _, kind := range []harness.Kind{harness.Latchkey, harness.Etcd} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			cluster, err := harness.Start(t.Context(), harness.Config{Kind: kind})
			require.NoError(t, err)
			defer cluster.Close()
			c, err := client.New(client.Config{Endpoints: cluster.Endpoints()})
			require.NoError(t, err)
			defer c.Close()
			for _, s := range subjects(t, c) {
				survive(t, s, latchkey, "LATCHKEY_ENDPOINTS="+cluster.Endpoints()[0])
			}
		})
	}
}

// survive kills the handler, a worker, and both, while they work on a backlog.
func survive(t *testing.T, s subject, latchkey, endpoints string) {
	addrs, err := harness.ReservePorts(1)
	require.NoError(t, err)
	from, to, err := os.Pipe()
	require.NoError(t, err)
	defer from.Close()
	defer to.Close()
	require.NoError(t, from.SetReadDeadline(time.Now().Add(3*time.Minute)))
	lines := bufio.NewScanner(from)
	handler := func() func() { return start(t, to, handlerVariable+"="+addrs[0], os.Args[0]) }
	worker := func() func() {
		return start(t, to, endpoints, append(append([]string{latchkey}, manualCommand(t, s.command, addrs[0])...), "--ttl=2s")...)
	}
	sent := make(map[string]received)
	next := make(map[string]int) // by group: the first number that has not arrived
	arrived := 0
	receiveUntil := func(n int) {
		for arrived < n {
			require.True(t, lines.Scan(), "%d of %d have arrived: %v", arrived, len(sent), lines.Err())
			var r received
			require.NoError(t, json.Unmarshal(lines.Bytes(), &r))
			require.WithinDuration(t, time.Now(), r.Time, 5*time.Minute)
			require.Regexp(t, `^[1-9]$`, r.Attempt)
			r.Time, r.Attempt = time.Time{}, ""
			require.Equal(t, sent[r.ID], r)
			require.LessOrEqual(t, r.Number, next[r.Key], "it has overtaken another")
			require.GreaterOrEqual(t, r.Number, next[r.Key]-s.repeatsMax, "it was handled long ago")
			if r.Number == next[r.Key] {
				next[r.Key]++
				arrived++
			}
		}
	}
	for i := range rounds * groups * perRound {
		r := received{Type: s.kind, Source: s.source, Trace: traceparent, Key: fmt.Sprint("g", i%groups), Number: i / groups}
		r.ID = s.send(r.Key, r.Number)
		sent[r.ID] = r
	}
	killWorker, killHandler := worker(), handler()
	for round, victims := range []string{"handler", "worker", "handler and worker"} {
		receiveUntil((round + 1) * groups * perRound)
		if strings.Contains(victims, "worker") {
			killWorker()
			killWorker = worker()
		}
		if strings.Contains(victims, "handler") {
			killHandler()
			killHandler = handler()
		}
	}
	receiveUntil(len(sent))
	killWorker()
}
