package server

import (
	"context"
	"math"
	"net"
	"net/http"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	reflectionv1alpha "google.golang.org/grpc/reflection/grpc_reflection_v1alpha"
	"google.golang.org/grpc/stats"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/audit"
	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/listener"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/web"
)

const (
	// messageOverhead is what a message may have beyond the request it carries, as in etcd.
	messageOverhead = 512 << 10
	// Fixed flow-control windows save the pings with which gRPC would measure them.
	connectionWindowBytes = 4 << 20
	// streamWorkers is how many goroutines gRPC keeps for handlers, whose stacks then need not grow for each call.
	streamWorkers = 128
)

// Extensions let a program that embeds a member serve its own API on the client
// port, and see the calls of the member's.
type Extensions struct {
	// RegisterServices adds gRPC services. The member's users and roles do not
	// apply to them. Like the member's own, they are reachable once it has joined,
	// or has data and finds no quorum.
	RegisterServices func(*grpc.Server)
	// UnaryInterceptors and StreamInterceptors surround every call, the first one
	// outermost: those of added services, requests on a pipe, and calls of the
	// JSON gateway too. They run before the member checks permissions.
	UnaryInterceptors  []grpc.UnaryServerInterceptor
	StreamInterceptors []grpc.StreamServerInterceptor
	// StatsHandler, such as otelgrpc's, sees every RPC. Of requests on a pipe and unary
	// calls of the JSON gateway it sees TagRPC, Begin and End.
	StatsHandler stats.Handler
	// ServerOptions are added to those of the gRPC server; they must not set
	// credentials or a codec. With any of them the member offers no pipe, so that
	// each request is an RPC that they see. They do not apply to the JSON gateway.
	ServerOptions []grpc.ServerOption
	// HTTPHandlers are served beside the member's own routes, by http.ServeMux
	// pattern, wherever those are. A pattern that conflicts with them is an error.
	// Their routes respond with 503 until Start returns.
	HTTPHandlers map[string]http.Handler
}

// apiServers is where clients' calls come in.
type apiServers struct {
	clients *listener.Server
	http    *listener.Server // plain HTTP on addresses of its own
	metrics *listener.Server // metrics and health

	grpc     *grpc.Server
	registry *rpc.Registry
	local    *rpc.Local
	watches  *rpc.Watch
	lease    *rpc.Lease
	pipes    *rpc.Pipe
	budget   *admission.Budget
	guard    *rpc.Guard
	tokens   *auth.Tokens
	audit    *audit.Log // nil for none
}

// serveClientPorts starts the servers of the client ports, before the data directory is opened: see admit.go.
func (s *server) serveClientPorts() error {
	f, limits := &s.api, s.cfg.Limits
	s.metrics.init(s)
	ext := s.cfg.Extensions
	f.local = rpc.NewLocal()
	f.budget = admission.New(admission.Config{
		Bytes: limits.ResponseBytes, MessageBytes: s.cfg.MaxRequestBytes + messageOverhead, Stopped: s.stopped, Logger: s.log,
		Stopping:    s.stopping,
		Applied:     func() uint64 { return s.store.Applied() }, // the store exists once calls are served
		LeaseCounts: func() *state.LeaseCounts { return s.store.LeaseCounts() },
		Watches:     limits.Watches, Leases: limits.Leases, Connections: s.security.gate.Capacity(),
		Intercepted: len(ext.UnaryInterceptors)+len(ext.StreamInterceptors)+len(ext.ServerOptions) > 0,
	})
	site, monitoring, err := s.newSite()
	if err != nil {
		return err
	}
	serve := func(g *grpc.Server, h http.Handler, open []net.Listener) *listener.Server {
		server := listener.NewServer(listener.Config{
			GRPC: g, HTTP: h, HandshakeTimeout: limits.HandshakeTimeout, MaxStreams: limits.maxStreams(), Logger: s.log,
			KeepAlive: listener.KeepAlive{Interval: limits.KeepAliveInterval, Timeout: limits.KeepAliveTimeout, MinTime: limits.KeepAliveMinTime},
		})
		for _, l := range open {
			s.workers.Go(func() { s.served(l, server.Serve(l)) })
		}
		return server
	}
	f.http, f.metrics = serve(nil, site, s.listeners.http), serve(nil, monitoring, s.listeners.metrics)
	if len(s.listeners.http) > 0 {
		site = nil
	}
	f.grpc = grpc.NewServer(grpcOptions(s.cfg, f.budget)...)
	f.clients = serve(f.grpc, site, s.listeners.client)
	return nil
}

// assembleAPI registers the services. It fails if a method is registered that the permission table does not know.
func (s *server) assembleAPI() error {
	s.registerServices(s.api.grpc)
	if err := auth.CheckMethods(s.api.registry.Methods()); err != nil {
		return err
	}
	if register := s.cfg.Extensions.RegisterServices; register != nil {
		register(s.api.grpc)
	}
	return nil
}

// admit lets gRPC connections and calls of the JSON gateway in. It may be called again.
func (f *apiServers) admit() {
	f.registry.Open()
	f.local.Open(f.registry)
	f.clients.OpenGRPC()
}

func (l Limits) maxStreams() uint32 {
	return uint32(min(int64(l.StreamsPerConnection), math.MaxUint32))
}

func grpcOptions(cfg Config, budget *admission.Budget) []grpc.ServerOption {
	limits := cfg.Limits
	options := []grpc.ServerOption{
		listener.Credentials(),
		grpc.ForceServerCodecV2(admission.Codec()),
		grpc.MaxRecvMsgSize(cfg.MaxRequestBytes + messageOverhead),
		grpc.MaxHeaderListSize(listener.HeaderBytesMax),
		grpc.MaxConcurrentStreams(limits.maxStreams()),
		grpc.ConnectionTimeout(limits.HandshakeTimeout),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: limits.KeepAliveMinTime, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			Time: limits.KeepAliveInterval, Timeout: limits.KeepAliveTimeout, MaxConnectionIdle: listener.IdleTimeout,
		}),
		grpc.StaticStreamWindowSize(admission.StreamWindowBytes),
		grpc.StaticConnWindowSize(connectionWindowBytes),
		grpc.NumStreamWorkers(streamWorkers),
		grpc.WaitForHandlers(true),
		grpc.ChainUnaryInterceptor(cfg.Extensions.UnaryInterceptors...),
		grpc.ChainStreamInterceptor(budget.ServeStream),
		grpc.ChainStreamInterceptor(cfg.Extensions.StreamInterceptors...),
	}
	if h := cfg.Extensions.StatsHandler; h != nil {
		options = append(options, grpc.StatsHandler(admission.PlainStats(h)))
	}
	return append(options, cfg.Extensions.ServerOptions...)
}

// registerServices registers the member's own services.
func (s *server) registerServices(g *grpc.Server) {
	f, ext := &s.api, s.cfg.Extensions
	readiness := rpc.Readiness{Member: s}
	timings := rpc.Timings(s.metrics.latencies.ofRequest)
	intercept := timings.Around(rpc.Chain(readiness.Unary, contentionCodes(f.guard.Unary)))
	unary, stream := intercept, rpc.ChainStreams(readiness.Stream, f.guard.Stream)
	if f.audit != nil { // outside the permission check for unary calls, and inside it for streams, where it wraps each message
		unary, stream = rpc.Chain(f.audit.Unary, unary), rpc.ChainStreams(stream, f.audit.Stream)
	}
	r := rpc.NewRegistry(g, rpc.RegistryConfig{
		Unary: unary, Stream: stream, OuterUnary: ext.UnaryInterceptors, OuterStream: ext.StreamInterceptors,
		Budget: f.budget, Guard: f.guard, Member: s,
		Observe:    s.metrics.calls,
		OuterStats: ext.StatsHandler,
	})
	f.registry = r

	kv := rpc.NewKV(s, f.guard, rpc.Limits{RequestBytes: s.cfg.MaxRequestBytes, TxnOps: s.cfg.MaxTxnOps}, f.budget)
	f.lease = rpc.NewLease(s, s.lessor, s, f.guard, f.budget)
	watching := rpc.WatchConfig{
		RequestBytes: s.cfg.MaxRequestBytes, ProgressInterval: s.cfg.WatchProgressInterval, Logger: s.log,
		Guard: f.guard, FirstInLine: s.store.FirstInLine,
	}
	if f.audit != nil {
		watching.Decided = f.audit.Watch
	}
	f.watches = rpc.NewWatch(s, watching)
	pb.RegisterKVServer(r, kv)
	pb.RegisterLeaseServer(r, f.lease)
	pb.RegisterWatchServer(r, f.watches)
	pb.RegisterClusterServer(r, rpc.NewCluster(s, s, s.cluster))
	maintenance := rpc.NewMaintenance(s, s, s.checkpointer, s.cluster, s.log)
	maintenance.Accounts = f.largestAccounts
	pb.RegisterMaintenanceServer(r, maintenance)
	pb.RegisterAuthServer(r, rpc.NewAuth(s, f.guard, auth.NewHasher(s.cfg.Auth.BcryptCost), s.cfg.Auth.loopback))
	latchkeyv1.RegisterQuotasServer(r, rpc.NewQuotas(s, f.guard))
	registerContention(r, s, kv, f.lease, intercept)
	healthpb.RegisterHealthServer(r, health.NewServer())
	reflectionv1.RegisterServerReflectionServer(r, reflection.NewServerV1(reflection.ServerOptions{Services: g}))
	reflectionv1alpha.RegisterServerReflectionServer(r, reflection.NewServer(reflection.ServerOptions{Services: g}))

	piping := rpc.PipeConfig{
		Registry: r, KV: kv, Lease: f.lease, Guard: f.guard, Member: s, Stopping: s.stopping, Timings: timings,
		RequestsMax: min(s.cfg.Limits.StreamsPerConnection, rpc.PipeRequestsMax),
	}
	if f.audit == nil && len(ext.UnaryInterceptors) == 0 && ext.StatsHandler == nil {
		piping.Async = s
	}
	if f.pipes = rpc.NewPipe(piping); len(ext.ServerOptions) == 0 {
		latchkeyv1.RegisterPipeServer(r, f.pipes)
	}
}

// largestAccounts returns the budget's largest accounts to root, and nothing to other callers.
func (f *apiServers) largestAccounts(ctx context.Context) []admission.AccountUsage {
	if !f.guard.IsRoot(ctx) {
		return nil
	}
	return f.budget.Largest()
}

// newSite makes what the member serves over plain HTTP.
func (s *server) newSite() (site, monitoring http.Handler, _ error) {
	cfg := web.Config{
		Node: webNode{s}, Metrics: s.metrics.web, Logger: s.log,
		Versions: web.Versions{Server: etcdVersion, Cluster: clusterVersion, Storage: storageVersion}, Loaded: s.loaded, Ready: s.ready,
		Hosts: s.cfg.Web.HostWhitelist, Origins: s.cfg.Web.CORS, Pprof: s.cfg.Web.Pprof, Handlers: s.cfg.Extensions.HTTPHandlers,
	}
	if !s.cfg.Web.DisableGateway {
		cfg.Gateway = &web.Gateway{
			Conn: s.api.local, MaxRequestBytes: s.cfg.MaxRequestBytes,
			Memory: func(ctx context.Context, token string) (context.Context, web.Memory) {
				return s.api.budget.NewBody(ctx, token)
			},
			NeedsUsers: func() bool { return isClosed(s.loaded) && s.store.Auth().Enabled() },
		}
	}
	return web.New(cfg)
}

// leave lets the requests of clients be answered, and sends the clients away.
func (f *apiServers) leave(ctx context.Context) {
	var wg sync.WaitGroup
	for _, each := range []*listener.Server{f.http, f.metrics, f.clients} {
		wg.Go(func() { each.Shutdown(ctx) })
	}
	wg.Wait()
}

// close ends all connections of clients.
func (f *apiServers) close() {
	f.http.Close()
	f.metrics.Close()
	f.clients.Close()
}

// stop is close, and waits for the services' goroutines.
func (f *apiServers) stop() {
	f.close()
	f.local.Wait()
	f.pipes.Wait()
	f.watches.Wait()
	f.lease.Wait()
}
