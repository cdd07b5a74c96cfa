package conformance

import (
	"context"
	"net"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/client"
)

// Intercept returns a configuration whose client calls f in place of each unary RPC. send
// performs the RPC and fills reply. It is for cases that clienttest.Wire cannot express,
// such as changing a response or blocking one call while others proceed. f does not see probes.
func Intercept(f func(ctx context.Context, req, reply any, send func() error) error) client.Config {
	return client.Config{DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(
		func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			send := func() error { return invoke(ctx, method, req, reply, cc, opts...) }
			if IsProbe(ctx) {
				return send()
			}
			return f(ctx, req, reply, send)
		})}}
}

// IsProbe reports whether an RPC is the client's own health check. Those are sent at times that a case does not control.
func IsProbe(ctx context.Context) bool {
	md, _ := metadata.FromOutgoingContext(ctx)
	return len(md.Get(latchkeyv1.Probe)) > 0
}

// BrokenConnection returns the error of an RPC whose connection broke after the request was
// sent. It sets the peer address in opts, from which the client concludes that it was sent.
func BrokenConnection(opts []grpc.CallOption) error {
	for _, opt := range opts {
		if p, ok := opt.(grpc.PeerCallOption); ok {
			p.PeerAddr.Addr = &net.IPAddr{}
		}
	}
	return status.Error(codes.Unavailable, "clienttest: the connection broke")
}

// OnWatchRequest adds an interceptor to cfg that calls f before each watch request is sent.
func OnWatchRequest(cfg client.Config, f func(*pb.WatchRequest)) client.Config {
	cfg.DialOptions = append(cfg.DialOptions, grpc.WithChainStreamInterceptor(
		func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			stream, err := open(ctx, desc, cc, method, opts...)
			return observedStream{stream, f}, err
		}))
	return cfg
}

type observedStream struct {
	grpc.ClientStream
	observe func(*pb.WatchRequest)
}

func (s observedStream) SendMsg(m any) error {
	if req, ok := m.(*pb.WatchRequest); ok {
		s.observe(req)
	}
	return s.ClientStream.SendMsg(m)
}
