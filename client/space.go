package client

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
)

// Usage is how much of the store's quota is in use, in bytes.
type Usage struct {
	// Used is the live data on Latchkey, which compacts its history as needed. On etcd it includes the history.
	Used int64
	// Quota is zero if there is none, or if the server does not report it (etcd before 3.6).
	Quota int64
}

// Usage asks any member how full the store is. With authentication enabled, Latchkey answers every user; etcd may
// require the root role and return [ErrPermissionDenied].
func (c *Client) Usage(ctx context.Context) (Usage, error) {
	ctx = metadata.AppendToOutgoingContext(ctx, latchkeyv1.Probe, "true") // recipes ask between the caller's own requests
	var resp pb.StatusResponse
	if err := c.core.call(ctx, methodStatus, &pb.StatusRequest{}, &resp); err != nil {
		return Usage{}, err
	}
	return Usage{Used: resp.DbSizeInUse, Quota: max(0, resp.DbSizeQuota)}, nil
}

type reserveKey struct{}

// WithReserve returns a context whose writes and lease grants succeed on a full Latchkey store, as long as a small
// reserve above the quota lasts. It is for work that frees more space than it takes, such as claiming a job in order to
// delete it. It costs nothing while the store has room, and has no effect on etcd.
func WithReserve(ctx context.Context) context.Context {
	return context.WithValue(ctx, reserveKey{}, true)
}

// WithoutReserve undoes [WithReserve], for a context that is passed on to code that may add data.
func WithoutReserve(ctx context.Context) context.Context {
	return context.WithValue(ctx, reserveKey{}, false)
}

// reserving is a transport that repeats a request with a claim on the reserve when a full store has refused it and its
// context allows that. The first attempt carries no claim because a request with metadata cannot use the pipe.
type reserving struct{ transport }

func (t reserving) unary(ctx context.Context, ep *endpoint, r request, resp proto.Message) (sent bool, err error) {
	sent, err = t.transport.unary(ctx, ep, r, resp)
	if err == nil || ctx.Value(reserveKey{}) != true || status.Convert(err).Message() != rpctypes.ErrNoSpace.Error() {
		return sent, err
	}
	return t.transport.unary(metadata.AppendToOutgoingContext(ctx, latchkeyv1.MetadataReserve, "true"), ep, r, resp)
}
