package server

import (
	"context"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/reflection"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	reflectionv1alpha "google.golang.org/grpc/reflection/grpc_reflection_v1alpha"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/api/v3electionpb"
	"github.com/latchkey-go/latchkey/api/v3lockpb"
	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/audit"
	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/contention"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
)

// confirmedIdentity returns the cluster's identity, or zero while this member is not sure of it.
func (s *server) confirmedIdentity() uint64 {
	if r := s.dir.Guard.Record(); r.Confirmed() {
		return uint64(r.ID)
	}
	return 0
}

// assembleAuth creates the token store and the permission guard.
func (s *server) assembleAuth() error {
	var err error
	s.api.tokens, err = auth.NewTokens(auth.Config{
		Spec: s.cfg.Auth.Token, ClusterID: s.identity.ClusterID, TTL: s.cfg.Auth.TokenTTL, Logger: s.log,
		Incarnation: s.confirmedIdentity,
	})
	if err != nil {
		return err
	}
	name := commonName
	if !s.cfg.ClientTLS.ClientCertAuth {
		name = func(context.Context) string { return "" }
	}
	limits := rpc.Limits{RequestBytes: s.cfg.MaxRequestBytes, TxnOps: s.cfg.MaxTxnOps}
	s.api.guard = rpc.NewGuard(s, s.api.tokens, limits, name, s.log)
	return nil
}

// commonName returns the common name of the client's verified certificate. A call of the JSON gateway has none.
func commonName(ctx context.Context) string {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return ""
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok || len(metadata.ValueFromIncomingContext(ctx, "grpcgateway-accept")) > 0 {
		return ""
	}
	for _, chain := range info.State.VerifiedChains {
		if len(chain) > 0 {
			return chain[0].Subject.CommonName
		}
	}
	return ""
}

// openAudit opens the audit log, if one is configured.
func (s *server) openAudit() (err error) {
	if s.cfg.Audit.File == "" {
		return nil
	}
	s.api.audit, err = audit.Open(audit.Config{
		File: s.cfg.Audit.File, Reads: s.cfg.Audit.Reads, Who: s.api.guard.Who, Logger: s.log,
	})
	return err
}

// closeAudit closes the audit log, after the last request has ended.
func (f *apiServers) closeAudit() error {
	if f.audit == nil {
		return nil
	}
	return f.audit.Close()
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

// registerContention registers the lock and the election service. Their KV and
// lease calls go through the same interceptor as a client's.
func registerContention(r grpc.ServiceRegistrar, s *server, kv *rpc.KV, lease *rpc.Lease, intercept grpc.UnaryServerInterceptor) {
	own := rpc.AsCaller{Intercept: intercept, KV: kv, Lease: lease}
	c := &contention.Service{KV: own, Access: own, Renewer: s.lessor, Member: s, Logger: s.log}
	v3lockpb.RegisterLockServer(r, c)
	v3electionpb.RegisterElectionServer(r, c)
}

// contentionCodes gives a lock or election call that next denies the status code
// that etcd returns, whose services get the error from their own KV calls.
func contentionCodes(next grpc.UnaryServerInterceptor) grpc.UnaryServerInterceptor {
	locks, elections := "/"+v3lockpb.Lock_ServiceDesc.ServiceName+"/", "/"+v3electionpb.Election_ServiceDesc.ServiceName+"/"
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		resp, err := next(ctx, req, info, handler)
		if err != nil && (strings.HasPrefix(info.FullMethod, locks) || strings.HasPrefix(info.FullMethod, elections)) {
			err = contention.Refusal(err)
		}
		return resp, err
	}
}
