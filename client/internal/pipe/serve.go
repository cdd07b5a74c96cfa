package pipe

import (
	"context"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
)

// Methods are the RPCs that a pipe carries, by gRPC's name.
var Methods = map[string]latchkeyv1.Method{
	pb.KV_Range_FullMethodName:              latchkeyv1.Method_METHOD_RANGE,
	pb.KV_Put_FullMethodName:                latchkeyv1.Method_METHOD_PUT,
	pb.KV_DeleteRange_FullMethodName:        latchkeyv1.Method_METHOD_DELETE_RANGE,
	pb.KV_Txn_FullMethodName:                latchkeyv1.Method_METHOD_TXN,
	pb.KV_Compact_FullMethodName:            latchkeyv1.Method_METHOD_COMPACT,
	pb.Lease_LeaseGrant_FullMethodName:      latchkeyv1.Method_METHOD_LEASE_GRANT,
	pb.Lease_LeaseRevoke_FullMethodName:     latchkeyv1.Method_METHOD_LEASE_REVOKE,
	pb.Lease_LeaseTimeToLive_FullMethodName: latchkeyv1.Method_METHOD_LEASE_TIME_TO_LIVE,
}

// Config connects a pipe to its owner. All fields are required.
type Config struct {
	// Slot holds the pipe while it accepts requests.
	Slot *atomic.Pointer[Pipe]
	// Go runs f on a goroutine that the owner waits for. It returns false if the owner is closing.
	Go func(f func()) bool
	// Received is called for each message from the server.
	Received func()
	// Slow is called each time a request has waited another SlowAfter for its response. It must not block.
	Slow      func()
	SlowAfter time.Duration
}

// Request is one call on a pipe.
type Request struct {
	Method latchkeyv1.Method
	Body   proto.Message
	Token  string        // the user's; "" for none
	Leader bool          // a member without a leader must refuse it
	Limit  time.Duration // bounds the call; 0 leaves that to the context
}

// Serve opens a pipe once conn is connected, and receives from it until it ends. The error has the code Unimplemented if
// this connection cannot have a pipe.
func Serve(ctx context.Context, conn grpc.ClientConnInterface, cfg Config) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := conn.NewStream(ctx, &latchkeyv1.Pipe_ServiceDesc.Streams[0], latchkeyv1.Pipe_Carry_FullMethodName,
		grpc.WaitForReady(true))
	if err != nil {
		return err
	}
	if header, _ := stream.Header(); ViaProxy(header) { // receive reports a failure
		return status.Error(codes.Unimplemented, "no pipe through an HTTP proxy")
	}
	p := newPipe(cfg, stream)
	err = p.receive()
	cfg.Slot.CompareAndSwap(p, nil)
	p.fail(err)
	return err
}

// ViaProxy reports whether a response header has a field that HTTP proxies add and gRPC servers do not send.
func ViaProxy(header metadata.MD) bool {
	return len(header["server"])+len(header["via"])+len(header["date"]) > 0
}
