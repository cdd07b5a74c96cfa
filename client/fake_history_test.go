package client

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
)

// history is a cluster reduced to what identifies it: ids, a revision, a raft index, leases and one user.
type history struct {
	pb.UnimplementedKVServer
	pb.UnimplementedLeaseServer
	pb.UnimplementedClusterServer
	pb.UnimplementedMaintenanceServer
	pb.UnimplementedAuthServer

	name     string // also its token, and the value of every key
	password string // "" without users. Its user may not call Status, as on etcd 3.6

	mu         sync.Mutex // protects what follows
	id         uint64
	identity   string
	revision   int64
	advertised []string
	leases     map[int64]bool
	used       int           // reads and writes of programs
	noLeader   bool          // only local requests are served
	listDelay  time.Duration // of MemberList
	full       func() bool   // if set, puts fail for lack of space; it reports whether they are applied first
}

func (h *history) set(change func(h *history)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	change(h)
}

func (h *history) uses() (n int) {
	h.set(func(h *history) { n = h.used })
	return n
}

func (h *history) header() *pb.ResponseHeader {
	return &pb.ResponseHeader{ClusterId: h.id, MemberId: 1, Revision: h.revision, RaftTerm: 2}
}

// serve serves on l until stop is called. Unary handlers run with mu held.
func (h *history) serve(l net.Listener) (stop func()) {
	s := grpc.NewServer(grpc.UnaryInterceptor(h.admit), grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second}))
	pb.RegisterKVServer(s, h)
	pb.RegisterLeaseServer(s, h)
	pb.RegisterClusterServer(s, h)
	pb.RegisterMaintenanceServer(s, h)
	pb.RegisterAuthServer(s, h)
	go func() { _ = s.Serve(l) }()
	return s.Stop
}

func (h *history) admit(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	var delay time.Duration
	if h.set(func(h *history) { delay = h.listDelay }); delay > 0 && info.FullMethod == pb.Cluster_MemberList_FullMethodName {
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return nil, status.FromContextError(ctx.Err()).Err()
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	md, _ := metadata.FromIncomingContext(ctx)
	switch {
	case h.noLeader && len(md.Get("hasleader")) > 0:
		return nil, rpctypes.ErrGRPCNoLeader
	case h.password == "" || info.FullMethod == pb.Auth_Authenticate_FullMethodName:
	case len(md.Get("token")) == 0:
		return nil, rpctypes.ErrGRPCUserEmpty
	case md.Get("token")[0] != h.name && h.identity == "" && h.revision < 100: // etcd first waits for the token's raft index
		h.mu.Unlock()
		<-ctx.Done()
		h.mu.Lock()
		return nil, status.FromContextError(ctx.Err()).Err()
	case md.Get("token")[0] != h.name:
		return nil, rpctypes.ErrGRPCInvalidAuthToken
	case info.FullMethod == pb.Maintenance_Status_FullMethodName:
		return nil, rpctypes.ErrGRPCPermissionDenied
	}
	return handle(ctx, req)
}

func (h *history) Authenticate(_ context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	switch h.password {
	case "":
		return nil, rpctypes.ErrGRPCAuthNotEnabled
	case r.Password:
		return &pb.AuthenticateResponse{Header: h.header(), Token: h.name}, nil
	}
	return nil, rpctypes.ErrGRPCAuthFailed
}

func (h *history) MemberList(ctx context.Context, _ *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	var err error
	if h.identity != "" {
		err = grpc.SetHeader(ctx, metadata.Pairs(latchkeyv1.ClusterIdentity, h.identity))
	}
	return &pb.MemberListResponse{Header: h.header(), Members: []*pb.Member{{ID: 1, ClientURLs: h.advertised}}}, err
}

func (h *history) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{Header: h.header(), RaftIndex: uint64(h.revision) + 10}, nil
}

func (h *history) Txn(context.Context, *pb.TxnRequest) (*pb.TxnResponse, error) {
	return &pb.TxnResponse{Header: h.header()}, nil
}

func (h *history) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	h.used++
	return &pb.RangeResponse{Header: h.header()}, nil
}

func (h *history) Put(context.Context, *pb.PutRequest) (*pb.PutResponse, error) {
	h.used++
	if h.full == nil || h.full() {
		h.revision++
	}
	if h.full != nil {
		return nil, rpctypes.ErrGRPCNoSpace
	}
	return &pb.PutResponse{Header: h.header()}, nil
}

func (h *history) LeaseGrant(_ context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	if h.full == nil || h.full() {
		h.leases[r.ID] = true
	}
	if h.full != nil {
		return nil, rpctypes.ErrGRPCNoSpace
	}
	return &pb.LeaseGrantResponse{Header: h.header(), ID: r.ID, TTL: r.TTL}, nil
}

func (h *history) LeaseRevoke(_ context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	delete(h.leases, r.ID)
	return &pb.LeaseRevokeResponse{Header: h.header()}, nil
}

func (h *history) ttl(id int64) int64 {
	if h.leases[id] {
		return int64(defaultSessionTTL / time.Second)
	}
	return 0
}

func (h *history) LeaseTimeToLive(_ context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	return &pb.LeaseTimeToLiveResponse{Header: h.header(), GrantedTTL: h.ttl(r.ID)}, nil
}

func (h *history) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	for {
		r, err := stream.Recv()
		if err != nil {
			return err
		}
		resp := &pb.LeaseKeepAliveResponse{ID: r.ID}
		h.set(func(h *history) { resp.Header, resp.TTL = h.header(), h.ttl(r.ID) })
		if err := stream.Send(resp); err != nil {
			return err
		}
	}
}

// addresses is a network in which a test decides which history is behind each endpoint.
type addresses struct {
	mu        sync.Mutex // protects what follows
	listeners map[string]*bufconn.Listener
	stops     map[string]func()
	dials     int // that succeeded
}

// route breaks the connections to name, and leads new ones to h; nil refuses them.
func (a *addresses) route(name string, h *history) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if stop := a.stops[name]; stop != nil {
		stop()
	}
	delete(a.listeners, name)
	delete(a.stops, name)
	if h != nil {
		a.listeners[name] = bufconn.Listen(16 << 10)
		a.stops[name] = h.serve(a.listeners[name])
	}
}

func (a *addresses) dial(ctx context.Context, name string) (net.Conn, error) {
	a.mu.Lock()
	l := a.listeners[name]
	if l != nil {
		a.dials++
	}
	a.mu.Unlock()
	if l == nil {
		return nil, errors.New("connection refused")
	}
	return l.DialContext(ctx)
}
