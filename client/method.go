package client

import (
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// method is an RPC, and how it may be treated.
type method struct {
	full string // gRPC's name
	name string // ours, for errors
	// read means that the request changes nothing, so that it may be sent as often as needed.
	read bool
	// local means that a member may answer from its own state, without a leader.
	local bool
	// write means that the leader puts the request into the log.
	write bool
	// longCaller, if set, is the caller's context of a request whose work grows with the store. See core.attemptContext.
	longCaller context.Context
	// epoch, if set, is the only one in which the request may be sent: it was built from what was read then.
	epoch *uint64
	// header, if set, receives the header metadata of a response to core.ask.
	header *metadata.MD
}

// long returns m as a long request of the caller with ctx.
func (m method) long(ctx context.Context) method {
	m.longCaller = ctx
	return m
}

// The RPCs of the client.
var (
	methodRange      = method{full: pb.KV_Range_FullMethodName, name: "get", read: true}
	methodRangeLocal = method{full: pb.KV_Range_FullMethodName, name: "get", read: true, local: true}
	methodPut        = method{full: pb.KV_Put_FullMethodName, name: "put", write: true}
	methodDelete     = method{full: pb.KV_DeleteRange_FullMethodName, name: "delete", write: true}
	methodTxn        = method{full: pb.KV_Txn_FullMethodName, name: "txn", write: true}
	methodTxnRead    = method{full: pb.KV_Txn_FullMethodName, name: "txn", read: true}
	methodCompact    = method{full: pb.KV_Compact_FullMethodName, name: "compact", write: true}
	methodGrant      = method{full: pb.Lease_LeaseGrant_FullMethodName, name: "grant lease", write: true}
	methodRevoke     = method{full: pb.Lease_LeaseRevoke_FullMethodName, name: "revoke lease", write: true}
	methodTimeToLive = method{full: pb.Lease_LeaseTimeToLive_FullMethodName, name: "lease time to live", read: true}
	methodLeases     = method{full: pb.Lease_LeaseLeases_FullMethodName, name: "list leases", read: true}
	methodKeepAlive  = method{full: pb.Lease_LeaseKeepAlive_FullMethodName, name: "keep lease alive", read: true}
	methodMembers    = method{full: pb.Cluster_MemberList_FullMethodName, name: "list members", read: true}
	methodCheck      = method{full: pb.Cluster_MemberList_FullMethodName, name: "check cluster", read: true}
	methodAddMember  = method{full: pb.Cluster_MemberAdd_FullMethodName, name: "add member"}
	methodRemove     = method{full: pb.Cluster_MemberRemove_FullMethodName, name: "remove member"}
	methodUpdate     = method{full: pb.Cluster_MemberUpdate_FullMethodName, name: "update member"}
	methodPromote    = method{full: pb.Cluster_MemberPromote_FullMethodName, name: "promote member"}
	methodMoveLeader = method{full: pb.Maintenance_MoveLeader_FullMethodName, name: "move leader"}
	methodStatus     = method{full: pb.Maintenance_Status_FullMethodName, name: "status", read: true, local: true}
	methodWatch      = method{full: pb.Watch_Watch_FullMethodName, name: "watch", read: true}
	streamKeepAlive  = &pb.Lease_ServiceDesc.Streams[0]
	streamWatch      = &pb.Watch_ServiceDesc.Streams[0]
)

// streamStatusTimeout limits the wait for a stream's status after Send returns io.EOF.
const streamStatusTimeout = time.Second

// errBroken ends a stream on which nothing can be sent, without a word why. gRPC opens a stream anew by itself if its
// connection breaks before the server has seen it, and repeats what was sent. If the next connection breaks while it does,
// then the sender gets io.EOF, and a receiver waits for ever (gRPC 1.85).
var errBroken = status.Error(codes.Unavailable, "stream is closed for sending")

// streamError returns why a stream could not be sent on: gRPC says it to the receiver only, and io.EOF to the sender. The
// stream ends with cancel.
func streamError(stream grpc.ClientStream, cancel context.CancelFunc, err error) error {
	if !errors.Is(err, io.EOF) {
		return err
	}
	giveUp := time.AfterFunc(streamStatusTimeout, cancel)
	var nothing emptypb.Empty
	told := stream.RecvMsg(&nothing)
	switch {
	case !giveUp.Stop():
		return errBroken
	case told != nil:
		return told
	}
	return err
}
