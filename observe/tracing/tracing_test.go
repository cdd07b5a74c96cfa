//go:build integration

package tracing

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// rig is a traced client, and the exporter of its spans.
type rig struct {
	*client.Client
	t      *testing.T
	plain  *client.Client // of the same cluster, without hooks
	tracer trace.Tracer
	ended  chan sdk.ReadOnlySpan
	seen   map[string][]sdk.ReadOnlySpan
}

func newRig(t *testing.T, conf Config) *rig {
	t.Parallel()
	cluster := servertest.One(t)
	r := &rig{t: t, plain: cluster.Client(), ended: make(chan sdk.ReadOnlySpan, 1000), seen: make(map[string][]sdk.ReadOnlySpan)}
	conf.Provider = sdk.NewTracerProvider(sdk.WithSyncer(r), sdk.WithSampler(sdk.AlwaysSample()))
	r.tracer = conf.Provider.Tracer("test")
	r.Client = must(client.New(client.Config{Endpoints: cluster.Endpoints(), Hooks: New(conf).Hooks()}))
	t.Cleanup(func() { require.NoError(t, r.Close()) })
	return r
}

func (r *rig) ExportSpans(_ context.Context, spans []sdk.ReadOnlySpan) error {
	for _, s := range spans {
		r.ended <- s
	}
	return nil
}

func (*rig) Shutdown(context.Context) error { return nil }

// span waits for the end of the next span with the name.
func (r *rig) span(name string) sdk.ReadOnlySpan {
	r.t.Helper()
	timeout := time.After(time.Minute)
	for len(r.seen[name]) == 0 {
		select {
		case s := <-r.ended:
			r.seen[s.Name()] = append(r.seen[s.Name()], s)
		case <-timeout:
			require.FailNow(r.t, "missing span", name)
		}
	}
	s := r.seen[name][0]
	r.seen[name] = r.seen[name][1:]
	return s
}

// background runs f until the test ends, inside a span that nothing should inherit.
func (r *rig) background(f func(ctx context.Context) error) {
	ctx, _ := r.tracer.Start(r.t.Context(), "main")
	var wg sync.WaitGroup
	wg.Go(func() { _ = f(ctx) })
	r.t.Cleanup(wg.Wait)
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func attributes(s sdk.ReadOnlySpan) map[attribute.Key]string {
	all := make(map[attribute.Key]string)
	for _, kv := range s.Attributes() {
		all[kv.Key] = kv.Value.String()
	}
	return all
}

func TestOneTraceFromRequestThroughJobToMessage(t *testing.T) {
	ctx, r := t.Context(), newRig(t, Config{})
	q := must(queue.Open[string](ctx, r.Client, "orders"))
	topic := must(pubsub.Open[string](ctx, r.Client, "shipped", pubsub.Unlimited()))
	r.background(func(ctx context.Context) error {
		return q.Run(ctx, func(_ context.Context, j *queue.Job[string]) error { return topic.PublishTx(j.Tx(), j.Value) })
	})
	r.background(func(ctx context.Context) error {
		return topic.Group("mail").Run(ctx, func(ctx context.Context, _ *pubsub.Msg[string]) error {
			return lock.New(r.Client, "mailbox/7").Do(ctx, func(context.Context, *lock.Held) error { return nil })
		})
	})
	site := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		ctx, span := r.tracer.Start(propagation.TraceContext{}.Extract(req.Context(), propagation.HeaderCarrier(req.Header)), "POST /orders")
		defer span.End()
		assert.NoError(t, r.Update(ctx, func(tx *client.Tx) error {
			_, err := q.EnqueueTx(tx, "book")
			return err
		}))
	}))
	defer site.Close()
	const traceID = "4bf92f3577b34da6a3ce929d0e0e4736"
	req := must(http.NewRequestWithContext(ctx, http.MethodPost, site.URL, nil))
	req.Header.Set("traceparent", "00-"+traceID+"-00f067aa0ba902b7-01")
	resp, err := site.Client().Do(req)
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())

	// A transaction that ran again has left further spans, so follow the parents.
	last := r.span("process shipped")
	require.Equal(t, last.SpanContext(), r.span("wait lock").Parent())
	require.Equal(t, trace.SpanKindConsumer, last.SpanKind())
	require.Subset(t, attributes(last), map[attribute.Key]string{
		"messaging.system": "latchkey", "messaging.operation.type": "process", "messaging.destination.name": "shipped",
		"messaging.consumer.group.name": "mail", "latchkey.outcome": "ok",
	})
	for _, name := range []string{"send shipped", "process orders", "send orders", "POST /orders"} {
		parent := r.span(name)
		for parent.SpanContext().SpanID() != last.Parent().SpanID() {
			parent = r.span(name)
		}
		require.Equal(t, traceID, last.SpanContext().TraceID().String())
		last = parent
	}
}

func TestEveryJobHasItsOwnProducer(t *testing.T) {
	ctx, r := t.Context(), newRig(t, Config{})
	q := must(queue.Open[string](ctx, r.Client, "q"))
	want := make(map[string]trace.TraceID)
	traced := func(values ...string) context.Context {
		ctx, span := r.tracer.Start(ctx, "request")
		for _, v := range values {
			want[v] = span.SpanContext().TraceID()
		}
		return ctx
	}
	id := must(q.Enqueue(traced("single"), "single"))
	require.Equal(t, string(id), attributes(r.span("send q"))["messaging.message.id"])
	must(q.EnqueueBatch(traced("first", "second"), queue.Item[string]{Value: "first"}, queue.Item[string]{Value: "second"}))
	p := must(q.Producer(queue.WithLinger(time.Hour), queue.WithPack(3)))
	for _, v := range []string{"packed", "packed too", "fails once", "alone in its chunk"} {
		must(p.Send(traced(v), v))
	}
	must(p.Send(traced("grouped"), "grouped", queue.Group("g")))
	require.NoError(t, p.Close(ctx))
	require.EqualValues(t, len(want)-2, must(r.Client.Get(ctx, "q/q/i/", client.Prefix())).Count, "three traced jobs share a key")

	got := make(map[string]trace.TraceID)
	for d, err := range q.Jobs(ctx) {
		require.NoError(t, err)
		if d.Value == "fails once" && d.Attempt == 1 {
			require.NoError(t, d.Finish(ctx, queue.Retry(errors.New("try again"), 0)))
			continue
		}
		require.NoError(t, d.Ack(ctx))
		if got[d.Value] = trace.SpanContextFromContext(d.Context()).TraceID(); len(got) == len(want) {
			break
		}
	}
	require.Equal(t, want, got)
}

func TestBatchLinksToEachPublisher(t *testing.T) {
	ctx, r := t.Context(), newRig(t, Config{})
	topic := must(pubsub.Open[int](ctx, r.Client, "t", pubsub.Unlimited(), pubsub.WithPartitions(1)))
	must(topic.Publish(ctx, 1))
	p := topic.Publisher()
	at := must(must(p.Publish(ctx, 2)).Wait(ctx))
	require.NoError(t, p.Close(ctx))
	first, second := r.span("send t"), r.span("send t")
	require.Equal(t, at.String(), attributes(second)["messaging.message.id"])
	for b, err := range topic.Group("g").Batches(ctx, 2, time.Hour) {
		require.NoError(t, err)
		require.True(t, trace.SpanFromContext(b.Context()).IsRecording())
		b.Done()
		break
	}
	batch := r.span("process t")
	require.False(t, batch.Parent().IsValid())
	require.Len(t, batch.Links(), 2)
	require.Equal(t, first.SpanContext().SpanID(), batch.Links()[0].SpanContext.SpanID())
	require.Equal(t, second.SpanContext().SpanID(), batch.Links()[1].SpanContext.SpanID())
}

func TestHandlerStartsItsOwnTrace(t *testing.T) {
	ctx, r := t.Context(), newRig(t, Config{NewRoot: true})
	q := must(queue.Open[int](ctx, r.Client, "q", queue.WithMaxAttempts(1)))
	r.background(func(ctx context.Context) error {
		return q.Run(ctx, func(context.Context, *queue.Job[int]) error { return errors.New("bad \xff job") })
	})
	must(q.Enqueue(ctx, 1))
	run := r.span("process q")
	require.False(t, run.Parent().IsValid())
	require.Equal(t, r.span("send q").SpanContext().SpanID(), run.Links()[0].SpanContext.SpanID())
	require.Equal(t, sdk.Status{Code: codes.Error, Description: "bad ? job"}, run.Status())
	require.Equal(t, "dead", attributes(run)["error.type"])

	must(must(queue.Open[int](ctx, r.plain, "q")).Enqueue(ctx, 2))
	require.Empty(t, r.span("process q").Links(), "its producer does not trace")
}

func TestTracingMakesNothingTooLarge(t *testing.T) {
	ctx, r := t.Context(), newRig(t, Config{})
	q := must(queue.Open[int](ctx, r.Client, "q"))
	_, err := q.Enqueue(ctx, 1, queue.Header("h", strings.Repeat("x", 16<<10-1)))
	require.NoError(t, err)
	topic := must(pubsub.Open[[]byte](ctx, r.Client, "t", pubsub.Unlimited(), pubsub.WithCodec(client.Raw())))
	_, err = topic.Publish(ctx, make([]byte, pubsub.MessageBytesMax-30))
	require.NoError(t, err)
	for m, err := range topic.Subscribe(ctx, pubsub.Earliest()) {
		require.NoError(t, err)
		require.Empty(t, m.Header)
		break
	}
}

func TestWaitsAreSpansOfTheCaller(t *testing.T) {
	r := newRig(t, Config{})
	ctx, caller := r.tracer.Start(t.Context(), "caller")
	leader := must(election.New[int](r.Client, "scheduler").Campaign(ctx, 1))
	wait := r.span("wait election")
	require.Equal(t, caller.SpanContext(), wait.Parent())
	require.Equal(t, "scheduler", attributes(wait)["latchkey.name"])
	require.Equal(t, caller.SpanContext(), trace.SpanContextFromContext(leader.Context()), "later work is not part of the wait")
}
