package fencegrpc_test

import (
	"context"
	"maps"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/fence/fencegrpc"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// service is any service: it tells the test what it finds in its context.
type service struct {
	healthpb.UnimplementedHealthServer
	seen   chan map[string]fence.Token
	fail   error
	health healthpb.HealthClient // of the same methods under the health service's name
}

func (s *service) Check(ctx context.Context, _ *healthpb.HealthCheckRequest) (*healthpb.HealthCheckResponse, error) {
	s.seen <- maps.Collect(fence.Tokens(ctx))
	return &healthpb.HealthCheckResponse{}, s.fail
}

func (s *service) Watch(_ *healthpb.HealthCheckRequest, stream healthpb.Health_WatchServer) error {
	s.seen <- maps.Collect(fence.Tokens(stream.Context()))
	return nil
}

func serve(t *testing.T, g *fence.Gate, names ...string) (*service, healthpb.HealthClient) {
	s := &service{seen: make(chan map[string]fence.Token, 1)}
	server := grpc.NewServer(grpc.UnaryInterceptor(fencegrpc.UnaryServer(g, names...)), grpc.StreamInterceptor(fencegrpc.StreamServer()))
	desc := healthpb.Health_ServiceDesc
	desc.ServiceName = "shop.Invoices"
	desc.Methods = []grpc.MethodDesc{{
		MethodName: "Check",
		Handler: func(_ any, ctx context.Context, _ func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
			return intercept(ctx, request, gated, func(ctx context.Context, _ any) (any, error) { return s.Check(ctx, request) })
		},
	}}
	server.RegisterService(&desc, s)
	healthpb.RegisterHealthServer(server, s)
	l := memnet.Listen(t)
	done := make(chan error, 1)
	go func() { done <- server.Serve(l) }()
	conn, err := grpc.NewClient("passthrough:///"+l.Addr().String(), grpc.WithContextDialer(memnet.Dial),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithUnaryInterceptor(fencegrpc.UnaryClient()), grpc.WithStreamInterceptor(fencegrpc.StreamClient()))
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, conn.Close())
		server.Stop()
		require.NoError(t, <-done)
	})
	s.health = healthpb.NewHealthClient(conn)
	return s, healthpb.NewHealthClient(renamed{conn})
}

var gated = &grpc.UnaryServerInfo{FullMethod: "/shop.Invoices/Check"}

// renamed sends every unary call to the gated method.
type renamed struct{ *grpc.ClientConn }

func (c renamed) Invoke(ctx context.Context, _ string, req, reply any, opts ...grpc.CallOption) error {
	return c.ClientConn.Invoke(ctx, gated.FullMethod, req, reply, opts...)
}

var request = &healthpb.HealthCheckRequest{}

func TestTokensTravelAndStaleOnesAreRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const name = "jobs/nightly run, #2"
		var g fence.Gate
		s, c := serve(t, &g, name)
		old := fence.NewContext(fence.NewContext(t.Context(), name, 7), "other", 1)
		_, err := c.Check(old, request)
		require.NoError(t, err)
		require.Equal(t, map[string]fence.Token{name: 7, "other": 1}, <-s.seen)

		_, err = c.Check(fence.NewContext(t.Context(), name, 9), request)
		require.NoError(t, err)
		require.Equal(t, map[string]fence.Token{name: 9}, <-s.seen)
		_, err = c.Check(old, request)
		var stale *fence.StaleError
		require.ErrorAs(t, err, &stale)
		require.Equal(t, fence.StaleError{Resource: name, Token: 7, Newest: 9}, *stale)
		require.Equal(t, codes.FailedPrecondition, status.Code(err))
		require.Empty(t, s.seen, "the handler was not called")

		_, err = c.Check(t.Context(), request)
		require.ErrorIs(t, err, fence.ErrStale, "no token at all")
		require.ErrorContains(t, err, "no token")
	})
}

func TestHandlersOwnErrorsComeBack(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var g fence.Gate
		s, c := serve(t, &g, "a", "b", "a")
		s.fail = status.Error(codes.FailedPrecondition, "not now")
		ctx := fence.NewContext(fence.NewContext(t.Context(), "a", 3), "b", 4)
		_, err := c.Check(ctx, request)
		require.Equal(t, codes.FailedPrecondition, status.Code(err))
		require.NotErrorIs(t, err, fence.ErrStale)
		<-s.seen
		require.Equal(t, fence.Token(3), newest(t, &g, "a"))
		require.Equal(t, fence.Token(4), newest(t, &g, "b"))
	})
}

func TestWithoutNamesTokensAreOnlyCarried(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, c := serve(t, nil)
		_, err := c.Check(fence.NewContext(t.Context(), "a", 3), request)
		require.NoError(t, err)
		require.Equal(t, map[string]fence.Token{"a": 3}, <-s.seen)

		garbage := metadata.AppendToOutgoingContext(t.Context(), "x-fence", "x a", "x-fence", "5", "x-fence", "5 %zz", "x-fence", "-1 a")
		_, err = c.Check(garbage, request)
		require.NoError(t, err)
		require.Empty(t, <-s.seen)
	})
}

func TestStreamsCarryTokens(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, c := serve(t, nil)
		stream, err := c.Watch(fence.NewContext(t.Context(), "a", 3), request)
		require.NoError(t, err)
		_, err = stream.Recv()
		require.Error(t, err)
		require.Equal(t, map[string]fence.Token{"a": 3}, <-s.seen)
	})
}

func TestHealthChecksNeedNoTokenAndDoNotWait(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var g fence.Gate
		s, _ := serve(t, &g, "a")
		require.NoError(t, g.Do("a", 3, func() error {
			_, err := s.health.Check(t.Context(), request)
			return err
		}))
	})
}

func TestCallWhoseCallerHasLeftIsNotStarted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var g fence.Gate
		intercept := fencegrpc.UnaryServer(&g, "a")
		started := 0
		handle := func(context.Context, any) (any, error) {
			started++
			return nil, nil
		}
		ctx, cancel := context.WithTimeout(fence.NewContext(t.Context(), "a", 4), time.Second)
		defer cancel()
		err := g.Do("a", 3, func() error {
			_, err := intercept(fence.NewContext(ctx, "a", 2), nil, gated, handle)
			require.Equal(t, codes.FailedPrecondition, status.Code(err), "a stale call does not wait")
			_, err = intercept(ctx, nil, gated, handle)
			return err
		})
		require.Equal(t, codes.DeadlineExceeded, status.Code(err))
		_, err = intercept(ctx, nil, gated, handle)
		require.Equal(t, codes.DeadlineExceeded, status.Code(err), "also at a free gate")
		require.Zero(t, started)
		require.Equal(t, fence.Token(3), newest(t, &g, "a"))
	})
}

// newest returns the newest token that the gate has seen for a resource.
func newest(t *testing.T, g *fence.Gate, name string) fence.Token {
	t.Helper()
	var stale *fence.StaleError
	require.ErrorAs(t, g.Admit(name, 0), &stale)
	return stale.Newest
}
