package server

import (
	"context"
	"net"
	"net/http"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/audit"
	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/listener"
	"github.com/latchkey-go/latchkey/server/internal/metrics"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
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

// apiServers has the servers of the client ports, and the services behind them.
type apiServers struct {
	clients *listener.Server
	http    *listener.Server // plain HTTP on addresses of its own
	metrics *listener.Server // metrics and health
	grpc    *grpc.Server
	local   *rpc.Local
	budget  *admission.Budget

	// These exist once the member is loaded.
	tokens   *auth.Tokens
	guard    *rpc.Guard
	audit    *audit.Log // nil for none
	registry *rpc.Registry
	watches  *rpc.Watch
	lease    *rpc.Lease
	pipes    *rpc.Pipe
}

// serveClientPorts starts the servers of the client ports, before the data directory is opened.
func (s *server) serveClientPorts() error {
	f := &s.api
	limits := s.cfg.Limits
	s.metrics = metrics.New(metrics.Config{DataDir: s.cfg.DataDir, Extensive: s.cfg.Web.ExtensiveMetrics, Member: &s.health})
	ext := s.cfg.Extensions
	f.local = rpc.NewLocal(s.health.FoundingWait)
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
	f.http = serve(nil, site, s.listeners.http)
	f.metrics = serve(nil, monitoring, s.listeners.metrics)
	if len(s.listeners.http) > 0 {
		site = nil
	}
	f.grpc = grpc.NewServer(grpcOptions(s.cfg, f.budget)...)
	f.clients = serve(f.grpc, site, s.listeners.client)
	return nil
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

// newSite makes what the member serves over plain HTTP.
func (s *server) newSite() (site, monitoring http.Handler, _ error) {
	cfg := web.Config{
		Node: &s.health, Metrics: s.metrics.Web, Logger: s.log,
		Versions: web.Versions{
			Server: rpcresult.EtcdVersion, Cluster: rpcresult.EtcdClusterVersion, Storage: rpcresult.EtcdStorageVersion,
		},
		Loaded: s.loaded, Ready: s.ready,
		// Until the member has joined, it may not have applied the entry that enables users.
		IsRoot: func(ctx context.Context) bool { return isClosed(s.ready) && s.api.guard.IsRoot(ctx) },
		Hosts:  s.cfg.Web.HostWhitelist, Origins: s.cfg.Web.CORS, Pprof: s.cfg.Web.Pprof, Handlers: s.cfg.Extensions.HTTPHandlers,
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

// open lets gRPC connections and calls of the JSON gateway in. It may be called again.
func (f *apiServers) open() {
	f.registry.Open()
	f.local.Open(f.registry)
	f.clients.OpenGRPC()
}

// drain tells clients to reconnect, and waits for their requests in flight.
func (f *apiServers) drain(ctx context.Context) {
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

// largestAccounts returns the budget's largest accounts to root, and nothing to other callers.
func (f *apiServers) largestAccounts(ctx context.Context) []admission.AccountUsage {
	if !f.guard.IsRoot(ctx) {
		return nil
	}
	return f.budget.Largest()
}

// closeAudit closes the audit log, after the last request has ended.
func (f *apiServers) closeAudit() error {
	if f.audit == nil {
		return nil
	}
	return f.audit.Close()
}
