package client

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/client/internal/conn"
	"github.com/latchkey-go/latchkey/internal/reserve"
)

// Usage is how much of the store's quota is in use, in bytes.
type Usage struct {
	// Used is the live data on Latchkey, which compacts its history as needed. On etcd it includes the history.
	Used int64
	// Quota is zero if there is none, or if the server does not report it (etcd before 3.6).
	Quota int64
}

// Usage asks any member how full the store is. With authentication enabled, Latchkey answers every user; etcd may
// require the root role and return [ErrPermissionDenied]. It is a request.
func (c *Client) Usage(ctx context.Context) (Usage, error) {
	ctx = conn.Probe(ctx) // recipes ask between the caller's own requests
	var resp pb.StatusResponse
	if err := c.core.call(ctx, methodStatus, &pb.StatusRequest{}, &resp); err != nil {
		return Usage{}, err
	}
	return Usage{Used: resp.DbSizeInUse, Quota: max(0, resp.DbSizeQuota)}, nil
}

var (
	wholeReserve = reserve.Claim{latchkeyv1.MetadataReserve, "true"}
	halfReserve  = reserve.Claim{latchkeyv1.MetadataReserve, "true", latchkeyv1.MetadataReserve, latchkeyv1.ReserveHalf}
)

// WithReserve returns a context whose writes and lease grants succeed on a full Latchkey store or prefix, as long as a
// small reserve above the quota lasts. It is for the recipes only, and may change in any release.
//
// Use it for locks, and for work that frees more space than it takes, such as claiming a job in order to delete it. It
// costs nothing while the store has room, and has no effect on etcd.
func WithReserve(ctx context.Context) context.Context {
	return reserve.With(ctx, wholeReserve)
}

// Drains declares that a handler's transaction ends a job or a message. It is for the recipes only, and may change in
// any release.
//
// The commit may then use the reserve (see [WithReserve]), whatever its context. The commit may use only half of a
// prefix's reserve, so that handlers leave room for workers and locks.
func (tx *Tx) Drains() { tx.run.drains = true }

// quotaTransport handles the response "database space exceeded".
//
// Latchkey has then not executed the request. If the context allows it, the request is repeated with a claim on the
// reserve; the first attempt has no claim because a request with metadata cannot use the pipe.
//
// etcd gives the same response before it proposes a write, and after it has applied one that crossed the quota. The write
// counts as not executed only if the revision is still one that the client had seen before.
type quotaTransport struct {
	conn.Transport
	revisions interface{ Seen() int64 }
}

func (t quotaTransport) Unary(ctx context.Context, ep *conn.Endpoint, r conn.Request, resp proto.Message) (sent bool, err error) {
	before := t.revisions.Seen()
	if sent, err = t.Transport.Unary(ctx, ep, r, resp); !r.Write || !isNoSpace(err) {
		return sent, err
	}
	if !ep.IsLatchkey() && !t.unchanged(ctx, ep, r, before) {
		return sent, err
	}
	claim := reserve.Of(ctx)
	if claim == nil {
		return false, err
	}
	sent, err = t.Transport.Unary(metadata.AppendToOutgoingContext(ctx, claim...), ep, r, resp)
	if isNoSpace(err) && (ep.IsLatchkey() || t.unchanged(ctx, ep, r, before)) {
		return false, err
	}
	return sent, err
}

func isNoSpace(err error) bool {
	return err != nil && status.Convert(err).Message() == rpctypes.ErrNoSpace.Error()
}

// unchanged reports whether r has certainly had no effect: its lease does not exist, or the revision is still before.
func (t quotaTransport) unchanged(ctx context.Context, ep *conn.Endpoint, r conn.Request, before int64) bool {
	read := conn.RevisionRequest()
	read.Limit = r.Limit
	var now pb.TxnResponse
	if _, err := t.Transport.Unary(conn.Probe(ctx), ep, read, &now); err != nil {
		return false
	}
	grant, ok := r.Body.(*pb.LeaseGrantRequest)
	if !ok {
		return before != 0 && now.GetHeader().GetRevision() == before
	}
	var lease pb.LeaseTimeToLiveResponse
	read.Method, read.Body = methodTimeToLive.full, &pb.LeaseTimeToLiveRequest{ID: grant.ID}
	_, err := t.Transport.Unary(conn.Probe(ctx), ep, read, &lease)
	return err == nil && lease.GrantedTTL == 0
}
