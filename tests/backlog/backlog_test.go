//go:build integration

package backlog

import (
	"context"
	"errors"
	"flag"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/console"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

var jobs = flag.Int("jobs", 100_000, "the length of the backlog, a multiple of 400")

const (
	name    = "backlog"
	writers = 5
	batch   = 80
	groups  = 1000
	listed  = 10_000
)

var payload = make([]byte, 64)

func TestMain(m *testing.M) {
	testrun.Quiet()
	testrun.TempInMemory()
	m.Run()
}

// shape is a kind of backlog. Jobs with a delay or a group are never packed.
type shape struct {
	name    string
	delay   time.Duration
	grouped bool
	packed  bool // all jobs are in chunks
}

func BenchmarkQueue(b *testing.B) {
	for _, s := range []shape{
		{name: "waiting"},
		{name: "waiting-groups", grouped: true},
		{name: "packed", packed: true},
		{name: "delayed", delay: 24 * time.Hour},
		{name: "delayed-groups", delay: 24 * time.Hour, grouped: true},
	} {
		b.Run(s.name, func(b *testing.B) {
			cluster := servertest.One(b)
			q := open(b, cluster.Client())
			s.fill(b, q)
			keepWriting(b, cluster.Client())
			measure(b, cluster, "stats", stats)
			measure(b, cluster, "enqueue", enqueue)
			measure(b, cluster, "refusal", refusal)
			measure(b, cluster, "overview", overview)
			measure(b, cluster, "list", list)
			if !s.packed { // after one chunk, a count of keys is no count of jobs
				pack(b, q, 2)
				measure(b, cluster, "mixed-stats", stats)
				measure(b, cluster, "mixed-enqueue", enqueue)
			}
			measure(b, cluster, "first-job", s.firstJob)
		})
	}
}

func BenchmarkTopic(b *testing.B) {
	cluster := servertest.One(b)
	openTopic := func(b *testing.B, c *client.Client) *pubsub.Topic[[]byte] {
		topic, err := pubsub.Open[[]byte](b.Context(), c, name, pubsub.Unlimited())
		require.NoError(b, err)
		return topic
	}
	topic := openTopic(b, cluster.Client())
	require.NoError(b, topic.Group("g").Seek(b.Context(), pubsub.Earliest()))
	inParallel(b, batch, *jobs, func(int) error {
		_, err := topic.Publish(b.Context(), payload)
		return err
	})
	keepWriting(b, cluster.Client())
	measure(b, cluster, "lag", func(b *testing.B, c *client.Client) {
		_, err := openTopic(b, c).Group("g").Lag(b.Context())
		require.NoError(b, err)
	})
	measure(b, cluster, "overview", overview)
}

// measure reports the time and the traffic of a call.
func measure(b *testing.B, cluster *servertest.Cluster, title string, call func(*testing.B, *client.Client)) {
	b.Run(title, func(b *testing.B) {
		var traffic fixture.Traffic
		for range b.N {
			c := fixture.NewClient(b, cluster.Endpoints(), traffic.Config())
			b.StartTimer()
			call(b, c)
			b.StopTimer()
			require.NoError(b, c.Close())
		}
		b.ReportMetric(float64(traffic.Requests.Load())/float64(b.N), "requests/op")
		b.ReportMetric(float64(traffic.Keys.Load())/float64(b.N), "keys/op")
		b.ReportMetric(float64(traffic.Bytes.Load())/float64(b.N), "read-B/op")
	})
}

func open(b *testing.B, c *client.Client, opts ...queue.Option) *queue.Queue[[]byte] {
	q, err := queue.Open[[]byte](b.Context(), c, name, opts...)
	require.NoError(b, err)
	return q
}

func (s shape) fill(b *testing.B, q *queue.Queue[[]byte]) {
	if s.packed {
		pack(b, q, *jobs)
		return
	}
	inParallel(b, writers, *jobs/batch, func(n int) error {
		items := make([]queue.Item[[]byte], batch)
		for i := range items {
			opts := append(s.group((n*batch+i)%groups), queue.Delay(s.delay))
			items[i] = queue.Item[[]byte]{Value: payload, Opts: opts}
		}
		_, err := q.EnqueueBatch(b.Context(), items...)
		return err
	})
}

// group returns the option for the nth group, if the shape has groups.
func (s shape) group(n int) []queue.EnqueueOption {
	if !s.grouped {
		return nil
	}
	return []queue.EnqueueOption{queue.Group(strconv.Itoa(n))}
}

func pack(b *testing.B, q *queue.Queue[[]byte], n int) {
	p, err := q.Producer(queue.WithLinger(time.Hour))
	for i := 0; i < n && err == nil; i++ {
		_, err = p.Send(b.Context(), payload)
	}
	require.NoError(b, err)
	require.NoError(b, p.Close(b.Context()))
}

// inParallel calls f for each number below n.
func inParallel(b *testing.B, goroutines, n int, f func(int) error) {
	errs := make([]error, goroutines)
	var wg sync.WaitGroup
	for g := range goroutines {
		wg.Go(func() {
			for i := g; i < n && errs[g] == nil; i += goroutines {
				errs[g] = f(i)
			}
		})
	}
	wg.Wait()
	require.NoError(b, errors.Join(errs...))
}

// keepWriting advances the store's revision until the benchmark ends.
func keepWriting(b *testing.B, c *client.Client) {
	var wg sync.WaitGroup
	b.Cleanup(wg.Wait)
	ctx := b.Context()
	wg.Go(func() {
		for backoff.Sleep(ctx, 100*time.Microsecond) {
			_, err := c.Put(context.WithoutCancel(ctx), "other", nil)
			assert.NoError(b, err)
		}
	})
}

func stats(b *testing.B, c *client.Client) {
	st, err := open(b, c).Stats(b.Context())
	require.NoError(b, err)
	require.GreaterOrEqual(b, st.Ready+st.Delayed, *jobs)
}

// enqueue adds a job to a queue that is half full.
func enqueue(b *testing.B, c *client.Client) {
	_, err := open(b, c, queue.WithMaxLength(*jobs*2)).Enqueue(b.Context(), payload)
	require.NoError(b, err)
}

func refusal(b *testing.B, c *client.Client) {
	_, err := open(b, c, queue.WithMaxLength(*jobs)).Enqueue(b.Context(), payload)
	require.ErrorIs(b, err, queue.ErrFull)
}

// overview loads the first page of a new console.
func overview(b *testing.B, c *client.Client) {
	ui := console.New(c, console.Config{})
	defer ui.Close()
	request := httptest.NewRequest(http.MethodGet, "http://localhost/", nil)
	request.RemoteAddr = "127.0.0.1:50000"
	response := httptest.NewRecorder()
	ui.ServeHTTP(response, request)
	require.Contains(b, response.Body.String(), "name="+name)
}

func list(b *testing.B, c *client.Client) {
	for _, err := range open(b, c).Items(b.Context(), queue.Filter{Limit: listed}) {
		require.NoError(b, err)
	}
}

// firstJob runs a worker until it starts a job, which has a group if the backlog does. It first adds some that can run.
func (s shape) firstJob(b *testing.B, c *client.Client) {
	q := open(b, c)
	items := make([]queue.Item[[]byte], batch)
	for i := range items {
		items[i].Opts = s.group(groups + i)
	}
	_, err := q.EnqueueBatch(b.Context(), items...)
	require.NoError(b, err)
	ctx, cancel := context.WithCancel(b.Context())
	defer cancel()
	var wg sync.WaitGroup
	wg.Go(func() {
		defer cancel()
		assert.NoError(b, q.Run(ctx, func(_ context.Context, j *queue.Job[[]byte]) error {
			if !s.grouped || j.Group != "" {
				cancel()
			}
			return nil
		}))
	})
	<-ctx.Done()
	b.StopTimer()
	wg.Wait()
}
