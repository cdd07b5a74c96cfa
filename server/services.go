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
	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/contention"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
)

// assembleAPI registers the services. It fails if a method is registered that the permission table does not know.
func (s *server) assembleAPI() error {
	s.registerServices()
	if err := auth.CheckMethods(s.api.registry.Methods()); err != nil {
		return err
	}
	if register := s.cfg.Extensions.RegisterServices; register != nil {
		register(s.api.grpc)
	}
	return nil
}

// registerServices registers the member's own services.
func (s *server) registerServices() {
	guard := s.api.guard
	readiness := rpc.Readiness{Member: s.member, FoundingWait: s.cluster.FoundingWait}
	timings := rpc.Timings(s.metrics.Latencies.OfRequest)
	unary := timings.Around(rpc.Chain(readiness.Unary, contentionCodes(guard.Unary)))
	r := s.newRegistry(unary, rpc.ChainStreams(readiness.Stream, guard.Stream))
	s.api.registry = r

	kv := rpc.NewKV(s.backend, guard, s.cfg.requestLimits(), s.api.budget)
	s.api.lease = rpc.NewLease(s.backend, s.lessor, s.member, guard, s.api.budget)
	s.api.watches = s.newWatchService()
	maintenance := rpc.NewMaintenance(s.backend, s.member, s.checkpointer, s.cluster, s.log)
	maintenance.Accounts = s.api.largestAccounts
	maintenance.ConfirmCurrent = s.confirmCurrent
	maintenance.Shrink = s.defragmenter.Defragment
	pb.RegisterKVServer(r, kv)
	pb.RegisterLeaseServer(r, s.api.lease)
	pb.RegisterWatchServer(r, s.api.watches)
	pb.RegisterClusterServer(r, rpc.NewCluster(s.backend, s.member, s.cluster))
	pb.RegisterMaintenanceServer(r, maintenance)
	pb.RegisterAuthServer(r, rpc.NewAuth(s.backend, guard, auth.NewHasher(s.cfg.Auth.BcryptCost), s.cfg.Auth.loopback))
	latchkeyv1.RegisterQuotasServer(r, rpc.NewQuotas(s.backend, guard))

	// The KV and lease calls of the lock and election services are checked like a client's.
	asCaller := rpc.AsCaller{Intercept: unary, KV: kv, Lease: s.api.lease}
	locks := &contention.Service{KV: asCaller, Access: asCaller, Renewer: s.lessor, Member: s.member, Logger: s.log}
	v3lockpb.RegisterLockServer(r, locks)
	v3electionpb.RegisterElectionServer(r, locks)

	healthpb.RegisterHealthServer(r, health.NewServer())
	reflected := reflection.ServerOptions{Services: s.api.grpc}
	reflectionv1.RegisterServerReflectionServer(r, reflection.NewServerV1(reflected))
	reflectionv1alpha.RegisterServerReflectionServer(r, reflection.NewServer(reflected))

	s.api.pipes = s.newPipeService(kv, timings)
	if len(s.cfg.Extensions.ServerOptions) == 0 {
		latchkeyv1.RegisterPipeServer(r, s.api.pipes)
	}
}

// newRegistry adds the audit log and the extensions to the member's own interceptors.
func (s *server) newRegistry(unary grpc.UnaryServerInterceptor, stream grpc.StreamServerInterceptor) *rpc.Registry {
	if s.api.audit != nil {
		// It is outside the permission check for unary calls, and inside it for streams, where it wraps each message.
		unary = rpc.Chain(s.api.audit.Unary, unary)
		stream = rpc.ChainStreams(stream, s.api.audit.Stream)
	}
	ext := s.cfg.Extensions
	return rpc.NewRegistry(s.api.grpc, rpc.RegistryConfig{
		Unary:       unary,
		Stream:      stream,
		OuterUnary:  ext.UnaryInterceptors,
		OuterStream: ext.StreamInterceptors,
		OuterStats:  ext.StatsHandler,
		Budget:      s.api.budget,
		Guard:       s.api.guard,
		Member:      s.member,
		Observe:     s.metrics.CallTook,
	})
}

func (s *server) newWatchService() *rpc.Watch {
	cfg := rpc.WatchConfig{
		RequestBytes:     s.cfg.MaxRequestBytes,
		ProgressInterval: s.cfg.WatchProgressInterval,
		Guard:            s.api.guard,
		FirstInLine:      s.store.FirstInLine,
		Logger:           s.log,
	}
	if s.api.audit != nil {
		cfg.Decided = s.api.audit.Watch
	}
	return rpc.NewWatch(s.member, cfg)
}

func (s *server) newPipeService(kv *rpc.KV, timings rpc.Timings) *rpc.Pipe {
	cfg := rpc.PipeConfig{
		Registry:    s.api.registry,
		KV:          kv,
		Lease:       s.api.lease,
		Guard:       s.api.guard,
		Member:      s.member,
		Stopping:    s.stopping,
		Timings:     timings,
		RequestsMax: min(s.cfg.Limits.StreamsPerConnection, rpc.PipeRequestsMax),
	}
	ext := s.cfg.Extensions
	intercepted := s.api.audit != nil || len(ext.UnaryInterceptors) > 0 || ext.StatsHandler != nil
	if !intercepted { // only then can a request do without a goroutine
		cfg.Async = s.backend
	}
	return rpc.NewPipe(cfg)
}

// contentionCodes gives a lock or election call that next denies the status code
// that etcd returns, whose services get the error from their own KV calls.
func contentionCodes(next grpc.UnaryServerInterceptor) grpc.UnaryServerInterceptor {
	locks := "/" + v3lockpb.Lock_ServiceDesc.ServiceName + "/"
	elections := "/" + v3electionpb.Election_ServiceDesc.ServiceName + "/"
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		resp, err := next(ctx, req, info, handler)
		if err != nil && (strings.HasPrefix(info.FullMethod, locks) || strings.HasPrefix(info.FullMethod, elections)) {
			err = contention.Refusal(err)
		}
		return resp, err
	}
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
