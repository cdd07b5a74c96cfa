//go:build integration

package tracing

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/observe/metrics"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// pipeCounter counts the requests that a member receives on a pipe.
type pipeCounter struct {
	grpc.ServerStream
	requests *atomic.Int64
}

func (s pipeCounter) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if batch, ok := m.(*latchkeyv1.Requests); ok {
		s.requests.Add(int64(len(batch.GetRequests())))
	}
	return err
}

func TestHooksKeepThePipeOn(t *testing.T) {
	var piped atomic.Int64
	cluster := servertest.One(t, servertest.WithConfig(func(conf *server.Config) {
		conf.Extensions.StreamInterceptors = []grpc.StreamServerInterceptor{
			func(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
				return handler(srv, pipeCounter{s, &piped})
			},
		}
	}))
	ctx, tracer := t.Context(), New(Config{Provider: sdk.NewTracerProvider()})
	c := must(client.New(client.Config{Endpoints: cluster.Endpoints(), Hooks: hooks.Join(metrics.New(metrics.Config{}).Hooks(), tracer.Hooks())}))
	defer func() { require.NoError(t, c.Close()) }()
	q := must(queue.Open[int](ctx, c, "jobs"))
	for i := 0; piped.Load() == 0; i++ { // the pipe opens in the background
		require.Less(t, i, 10_000, "no request came on a pipe")
		must(c.Get(ctx, "key"))
	}
	for i := range 10 {
		before := piped.Load()
		id := must(q.Enqueue(ctx, i))
		require.Greater(t, piped.Load(), before)
		require.Contains(t, must(q.Get(ctx, id)).Header, "traceparent")
	}
}
