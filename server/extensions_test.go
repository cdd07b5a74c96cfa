package server_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func fetch(t *testing.T, c *http.Client, method, url, body string) (code int, proto, text string) {
	r, err := http.NewRequestWithContext(testContext(t), method, url, strings.NewReader(body))
	require.NoError(t, err)
	resp, err := c.Do(r)
	require.NoError(t, err)
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	return resp.StatusCode, resp.Proto, string(b)
}

type ownService struct {
	testpb.UnimplementedTestServiceServer
}

func (ownService) EmptyCall(context.Context, *testpb.Empty) (*testpb.Empty, error) {
	return &testpb.Empty{}, nil
}

// readOnly is an interceptor that refuses puts.
func readOnly(ctx context.Context, r any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if info.FullMethod == pb.KV_Put_FullMethodName {
		return nil, status.Error(codes.PermissionDenied, "read-only")
	}
	return next(ctx, r)
}

func TestExtensions(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		noWatches := func(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			if info.FullMethod == pb.Watch_Watch_FullMethodName {
				return status.Error(codes.PermissionDenied, "no watches")
			}
			return next(srv, s)
		}
		cl := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
			c.Extensions = server.Extensions{
				RegisterServices:   func(g *grpc.Server) { testpb.RegisterTestServiceServer(g, ownService{}) },
				UnaryInterceptors:  []grpc.UnaryServerInterceptor{readOnly},
				StreamInterceptors: []grpc.StreamServerInterceptor{noWatches},
				HTTPHandlers:       map[string]http.Handler{"GET /own/": http.RedirectHandler("/version", http.StatusFound)},
			}
		}))
		endpoint, web := cl.Endpoints()[0], server.HTTPClient()
		conn := server.Connect(t, endpoint)
		_, err := testpb.NewTestServiceClient(conn).EmptyCall(ctx, &testpb.Empty{})
		require.NoError(t, err)
		_, _, text := fetch(t, web, http.MethodGet, "http://"+endpoint+"/own/page", "")
		require.Contains(t, text, "etcdserver")

		_, err = pb.NewKVClient(conn).Put(ctx, put("k", "v"))
		require.ErrorContains(t, err, "read-only")
		require.ErrorContains(t, openPipe(t, endpoint).ask(ctx, put("k", "v")), "read-only")
		_, _, text = fetch(t, web, http.MethodPost, "http://"+endpoint+"/v3/kv/put", `{"key":"aw=="}`)
		require.Contains(t, text, "read-only")
		_, _, text = fetch(t, web, http.MethodPost, "http://"+endpoint+"/v3/watch", `{"create_request":{"key":"aw=="}}`)
		require.Contains(t, text, "no watches")
		for _, err = range cl.Client().Watch(ctx, "k") {
		}
		require.ErrorContains(t, err, "no watches")
	})
}

func TestServerOptionsSeeEveryRequest(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
			c.Extensions.ServerOptions = []grpc.ServerOption{grpc.UnaryInterceptor(readOnly)}
		})).Client()
		for range 100 { // a pipe would be open by the end
			_, err := c.Put(testContext(t), "k", nil)
			require.ErrorIs(t, err, client.ErrPermissionDenied)
		}
	})
}

func TestAConflictingHTTPHandlerIsAnError(t *testing.T) {
	t.Parallel()
	_, err := server.Start(testContext(t), server.Config{
		DataDir: t.TempDir(), ListenClientURLs: []string{"http://127.0.0.1:0"}, ListenPeerURLs: []string{"http://127.0.0.1:0"},
		Extensions: server.Extensions{HTTPHandlers: map[string]http.Handler{"/metrics": http.NotFoundHandler()}},
	})
	require.ErrorContains(t, err, `HTTP handler "/metrics"`)
}

func TestOnePortServesEveryProtocol(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, endpoint := testContext(t), servertest.One(t).Endpoints()[0]
		for want, set := range map[string]func(*http.Protocols, bool){
			"HTTP/1.1": (*http.Protocols).SetHTTP1, "HTTP/2.0": (*http.Protocols).SetUnencryptedHTTP2,
		} {
			transport := &http.Transport{DialContext: memnet.DialContext, Protocols: new(http.Protocols)}
			set(transport.Protocols, true)
			for range 3 { // the connection lasts
				code, proto, _ := fetch(t, &http.Client{Transport: transport}, http.MethodPost, "http://"+endpoint+"/v3/kv/put", `{"key":"aw=="}`)
				require.Equal(t, http.StatusOK, code)
				require.Equal(t, want, proto)
			}
			transport.CloseIdleConnections()
		}

		conn := server.Connect(t, endpoint)
		_, err := pb.NewKVClient(conn).Put(ctx, put("k", strings.Repeat("v", 1000)), grpc.UseCompressor("gzip"))
		require.NoError(t, err)

		stream, err := reflectionpb.NewServerReflectionClient(conn).ServerReflectionInfo(ctx)
		require.NoError(t, err)
		require.NoError(t, stream.Send(&reflectionpb.ServerReflectionRequest{
			MessageRequest: &reflectionpb.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: "etcdserverpb.KV"},
		}))
		described, err := stream.Recv()
		require.NoError(t, err)
		require.NotEmpty(t, described.GetFileDescriptorResponse().GetFileDescriptorProto())
	})
}

// payloads is a stats handler that notes the types of the messages that it sees.
type payloads struct {
	seen sync.Map
}

func (*payloads) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (*payloads) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (*payloads) HandleConn(context.Context, stats.ConnStats)                       {}

func (p *payloads) HandleRPC(_ context.Context, s stats.RPCStats) {
	switch event := s.(type) {
	case *stats.InPayload:
		p.seen.Store(fmt.Sprintf("%T", event.Payload), true)
	case *stats.OutPayload:
		p.seen.Store(fmt.Sprintf("%T", event.Payload), true)
		if event.CompressedLength != event.Length {
			p.seen.Store("compressed response", true)
		}
	}
}

type notedStream struct {
	grpc.ServerStream
	*payloads
}

func (s notedStream) RecvMsg(m any) error {
	s.seen.Store(fmt.Sprintf("intercepted %T", m), true)
	return s.ServerStream.RecvMsg(m)
}

func TestExtensionsSeeTheMessagesThemselves(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := new(payloads)
		cluster := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
			c.Extensions.StatsHandler = p
			c.Extensions.StreamInterceptors = []grpc.StreamServerInterceptor{
				func(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
					return next(srv, notedStream{s, p})
				},
			}
		}))
		ctx, kv := testContext(t), dial(t, cluster.Endpoints()[0])
		_, err := kv.Put(ctx, put("k", "v"), grpc.UseCompressor("gzip"))
		require.NoError(t, err)
		stream, err := kv.RangeStream(ctx, get("k"), grpc.UseCompressor("gzip"))
		require.NoError(t, err)
		_, err = stream.Recv()
		require.NoError(t, err)
		cluster.Stop(0)
		for _, name := range []string{"*etcdserverpb.PutRequest", "*etcdserverpb.PutResponse", "intercepted *etcdserverpb.RangeRequest"} {
			_, seen := p.seen.Load(name)
			require.True(t, seen, name)
		}
		_, compressed := p.seen.Load("compressed response")
		require.False(t, compressed, "its memory would be returned before it is written")
	})
}
