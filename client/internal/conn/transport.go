package conn

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/client/internal/pipe"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/errclass"
)

// pipeRetry is the pause before a pipe that has ended is opened again on the same connection.
const pipeRetry = time.Second

// Transport makes one attempt at one endpoint. Errors are gRPC statuses.
type Transport interface {
	// Unary sends a request and fills in resp. sent is false only if no server has executed the request or ever will.
	Unary(ctx context.Context, ep *Endpoint, r Request, resp proto.Message) (sent bool, err error)
	// Stream opens a stream, which ends when ctx is done.
	Stream(ctx context.Context, ep *Endpoint, desc *grpc.StreamDesc, method string) (grpc.ClientStream, error)
}

// Request is a unary call.
type Request struct {
	Method string // gRPC's name
	Body   proto.Message
	Leader bool // a member without a leader must refuse it
	Write  bool // the leader appends it to the log
	// Once says that the request changes something, so that one attempt must be at most one delivery.
	Once bool
	// Long says that the member may work on the request for minutes, and serve no other meanwhile. Only a failed health
	// check then closes its connection.
	Long bool
	// AnyCluster sends the request without verifying the endpoint. It is for questions about that very member.
	AnyCluster bool
	// Limit bounds the attempt; 0 leaves that to the context. It is cheaper than a context with a deadline.
	Limit time.Duration
	// Epoch, if set, is the only epoch in which the request may be sent.
	Epoch *uint64
	// Header, if set, receives the response's header metadata. Only methods that no pipe carries have any.
	Header *metadata.MD

	token      string // the user's; "" for none
	probe      bool   // part of a check
	generation uint64 // the only one of the endpoint in which it may be sent; 0 for any
}

// Unary implements [Transport]. It verifies the endpoint first, and learns from the response.
func (p *Pool) Unary(ctx context.Context, ep *Endpoint, r Request, resp proto.Message) (bool, error) {
	ep.requests.Add(1)
	defer ep.requests.Add(-1)
	if r.Long {
		defer ep.Protect()()
	}
	sent, err := p.send(ctx, ep, r, resp)
	if r.Long {
		err = ep.ExplainHang(err)
	}
	if err != nil {
		return sent, err
	}
	ep.Heard()
	headed, ok := resp.(interface{ GetHeader() *pb.ResponseHeader })
	if !ok {
		return true, nil
	}
	header, v := headed.GetHeader(), ep.current()
	if id := header.GetClusterId(); id != 0 && v.id != 0 && id != v.id && !r.AnyCluster {
		ep.generation.Add(1) // a proxy has changed its backend
		return true, status.Errorf(codes.Unavailable, "the response is from cluster %x, not %x", id, v.id)
	}
	if !r.AnyCluster || header.GetClusterId() == v.id {
		p.Saw(ep, header.GetRevision())
	}
	if !r.AnyCluster && v.admits(true) {
		p.leader.responded(ep, r.Write, header)
	}
	return true, nil
}

// send sends a request on a connection whose verdict admits it.
func (p *Pool) send(ctx context.Context, ep *Endpoint, r Request, resp proto.Message) (sent bool, err error) {
	if !r.AnyCluster {
		if r.generation, err = p.identity.verify(ctx, ep, r.Leader, r.Limit); err != nil {
			return false, err
		}
	}
	if r.Epoch != nil && *r.Epoch != p.Epoch() {
		return false, status.Error(codes.FailedPrecondition, errclass.ErrClusterChanged.Error())
	}
	began := time.Now()
	sent, err = p.transport.Unary(ctx, ep, r, resp)
	if err == nil && r.needsQuorum() && !r.AnyCluster {
		p.quorum.measure(began)
		p.quorum.confirm(began)
	}
	return sent, err
}

// Stream implements [Transport]. It verifies the endpoint first.
func (p *Pool) Stream(ctx context.Context, ep *Endpoint, desc *grpc.StreamDesc, method string) (grpc.ClientStream, error) {
	md, _ := metadata.FromOutgoingContext(ctx)
	generation, err := p.identity.verify(ctx, ep, len(md.Get(rpctypes.MetadataRequireLeaderKey)) > 0, 0)
	if err != nil {
		return nil, err
	}
	s, err := p.transport.Stream(context.WithValue(ctx, generationKey{}, generation), ep, desc, method)
	if err != nil || method != pb.Lease_LeaseKeepAlive_FullMethodName {
		return s, err
	}
	if ep.current().etcdProxy && !ep.warned.Swap(true) {
		p.cfg.Logger.Warn("leases are renewed through etcd grpc-proxy, which loses every lock if authentication is enabled, "+
			"and can lose sessions shorter than 5 s; connect to the members or through a TCP proxy", "endpoint", ep.name)
	}
	return &renewalStream{ClientStream: s, ep: ep}, nil
}

// renewalStream protects its connection from its first acknowledgement until it ends. The renewer ends a stream whose
// renewals are not acknowledged.
type renewalStream struct {
	grpc.ClientStream
	ep           *Endpoint
	acknowledged bool
}

func (s *renewalStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if err == nil && !s.acknowledged {
		s.acknowledged = true
		context.AfterFunc(s.Context(), s.ep.Protect())
	}
	return err
}

// RequireLeader makes a member without a leader refuse the RPC instead of letting it wait. A write then has a certain
// outcome, and the client can try another member.
func RequireLeader(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
}

// wire is the transport that uses the connection: the endpoint's pipe if that takes the request, or else an RPC.
type wire struct{}

func (wire) Unary(ctx context.Context, ep *Endpoint, r Request, resp proto.Message) (bool, error) {
	if p, method := ep.pipe.Load(), pipe.Methods[r.Method]; p != nil && method != 0 && r.generation == ep.generation.Load() {
		if _, hasMetadata := metadata.FromOutgoingContext(ctx); !hasMetadata { // which only an RPC can carry
			call := pipe.Request{Method: method, Body: r.Body, Token: r.token, Leader: r.Leader, Limit: r.Limit}
			if taken, sent, err := p.Do(ctx, call, resp); taken {
				return sent, err
			}
		}
	}
	ctx, cancel := within(ctx, r.Limit)
	defer cancel()
	if r.Leader {
		ctx = RequireLeader(ctx)
	}
	if r.generation != 0 {
		ctx = context.WithValue(ctx, generationKey{}, r.generation)
	}
	// gRPC sets the peer if the request was written to a connection.
	var to peer.Peer
	options := []grpc.CallOption{grpc.Peer(&to)}
	if r.Header != nil {
		options = append(options, grpc.Header(r.Header))
	}
	if r.Once {
		options = append(options, noReplay)
	}
	err := ep.conn.Load().Invoke(withToken(ctx, r.token), r.Method, r.Body, resp, options...)
	if exceedsProxySize(err) {
		err = errProxySize
	}
	ep.noteLimit(err)
	sent := to.Addr != nil && !errors.Is(err, errReplaced) && !errors.Is(err, errGoneAway)
	if limit := ep.atLimit(); limit != nil && !sent && status.Code(err) == codes.Unavailable {
		err = limit.Err()
	}
	return sent, err
}

// Stream keeps gRPC from reopening a bidirectional stream. That would block SendMsg until this endpoint has a new
// connection, which generationGuard then refuses; the caller goes to another endpoint instead. A snapshot's only request
// may be repeated.
func (wire) Stream(ctx context.Context, ep *Endpoint, desc *grpc.StreamDesc, method string) (grpc.ClientStream, error) {
	stream, err := ep.conn.Load().NewStream(ctx, desc, method)
	if err != nil {
		return nil, err
	}
	if desc.ClientStreams {
		stream.Context() // disables the stream's retries, as its documentation says
	}
	return stream, nil
}

// noReplay keeps gRPC from sending a request twice. Even with retries disabled, gRPC repeats a call that is answered with
// REFUSED_STREAM, which HAProxy also says of requests that it has forwarded. Without a buffer for the message, it repeats
// only an attempt that failed before the message was given to the connection.
var noReplay = grpc.MaxRetryRPCBufferSize(0)

// errGoneAway equals gRPC's error for a call that a GOAWAY frame excludes. Unlike REFUSED_STREAM, that frame is about what its
// sender has read, so the request was not forwarded either. Servers send it when they stop, and nginx after 1,000 requests.
var errGoneAway = status.Error(codes.Unavailable, "the connection is draining")

// generationKey is the context key of the generation in which an RPC may be sent.
type generationKey struct{}

// errReplaced is the error of an RPC that generationGuard has stopped. If the request is marked Once, no earlier attempt
// has sent it: see noReplay.
var errReplaced = status.Error(codes.Unavailable, "the connection was replaced")

// generationGuard stops an RPC that gRPC is about to send on a newer connection than the verified one, as it does with
// calls that a closed connection has not processed. It poses as credentials because those are the only hook that runs
// after the connection is chosen, on every attempt.
type generationGuard struct{ ep *Endpoint }

func (g generationGuard) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	if want, ok := ctx.Value(generationKey{}).(uint64); ok && want != g.ep.generation.Load() {
		return nil, errReplaced
	}
	return nil, nil
}

func (generationGuard) RequireTransportSecurity() bool { return false }

// keepPipe keeps a pipe open at an endpoint that can have one, until ctx is done.
func (p *Pool) keepPipe(ctx context.Context, ep *Endpoint) {
	cfg := pipe.Config{Slot: &ep.pipe, Go: p.start, Received: ep.Heard, Slow: func() { p.leader.suspect(ep) }, SlowAfter: leaderSilence}
	for ctx.Err() == nil {
		conn := ep.conn.Load()
		err := pipe.Serve(ctx, conn, cfg)
		ep.noteLimit(err)
		switch {
		case ctx.Err() != nil:
		case status.Code(err) == codes.Unimplemented:
			conn.WaitForStateChange(ctx, connectivity.Ready) // the next connection may reach another server
		case conn.GetState() == connectivity.Ready:
			backoff.Sleep(ctx, pipeRetry)
		}
	}
}
