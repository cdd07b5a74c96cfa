//go:build integration

package cli

import (
	"context"
	"encoding/hex"
	"net"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	otlp "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// spanCollector is an OTLP collector that keeps the trace id of each span, by name.
type spanCollector struct {
	otlp.UnimplementedTraceServiceServer

	mu       sync.Mutex
	traces   map[string]string
	resource map[string]string
}

func (c *spanCollector) Export(_ context.Context, req *otlp.ExportTraceServiceRequest) (*otlp.ExportTraceServiceResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, of := range req.GetResourceSpans() {
		for _, kv := range of.GetResource().GetAttributes() {
			c.resource[kv.GetKey()] = kv.GetValue().GetStringValue()
		}
		for _, scope := range of.GetScopeSpans() {
			for _, span := range scope.GetSpans() {
				c.traces[span.GetName()] = hex.EncodeToString(span.GetTraceId())
			}
		}
	}
	return &otlp.ExportTraceServiceResponse{}, nil
}

func TestServerTracesWhatIsSampled(t *testing.T) {
	const traceID = "4bf92f3577b34da6a3ce929d0e0e4736"
	for rate, tracesAll := range map[string]bool{"0": false, "1000000": true} {
		collector := &spanCollector{traces: make(map[string]string), resource: make(map[string]string)}
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		g := grpc.NewServer()
		otlp.RegisterTraceServiceServer(g, collector)
		go func() { _ = g.Serve(l) }()
		t.Cleanup(g.Stop)

		address, lines, code := startServer(t, "--data-dir="+t.TempDir(), "--name=m1", "--enable-distributed-tracing",
			"--distributed-tracing-address="+l.Addr().String(), "--distributed-tracing-service-name=store",
			"--distributed-tracing-sampling-rate="+rate)
		(&shell{t, address}).must("", "put", "k", "v")
		conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
		require.NoError(t, err)
		sampled := metadata.AppendToOutgoingContext(t.Context(), "traceparent", "00-"+traceID+"-00f067aa0ba902b7-01")
		_, err = pb.NewKVClient(conn).DeleteRange(sampled, &pb.DeleteRangeRequest{Key: []byte("k")})
		require.NoError(t, err)
		pipe, err := latchkeyv1.NewPipeClient(conn).Carry(t.Context())
		require.NoError(t, err)
		require.NoError(t, pipe.Send(&latchkeyv1.Requests{Requests: []*latchkeyv1.Request{{Id: 1, Method: latchkeyv1.Method_METHOD_TXN}}}))
		for range 2 { // the greeting and the response
			_, err = pipe.Recv()
			require.NoError(t, err, "a member that traces offers the pipe")
		}
		require.NoError(t, conn.Close())
		signalSelf(t, syscall.SIGTERM)
		for lines.Scan() { // to its end
		}
		require.Equal(t, cmdutil.ExitOK, <-code)

		g.GracefulStop()
		require.Equal(t, traceID, collector.traces["etcdserverpb.KV/DeleteRange"])
		require.Equal(t, tracesAll, collector.traces["etcdserverpb.KV/Put"] != "", "rate %s: %v", rate, collector.traces)
		require.Equal(t, tracesAll, collector.traces["etcdserverpb.KV/Txn"] != "", "on the pipe, at rate %s", rate)
		require.NotContains(t, collector.traces, "latchkey.v1.Pipe/Carry")
		require.Subset(t, collector.resource, map[string]string{"service.name": "store", "service.instance.id": "m1"})
	}
}
