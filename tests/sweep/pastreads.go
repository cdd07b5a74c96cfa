package sweep

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// checkWrite fails the trial if a request both writes and reads at a revision. Such a read can fail, and etcd before 3.7
// executes it only on the member that serves the client. The other members then apply the write alone.
func (t *Trial) checkWrite(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if txn, ok := req.(*pb.TxnRequest); ok && hasOp(txn, writes) && hasOp(txn, readsAtRevision) {
		t.Errorf("a write reads at a revision: %v", txn)
	}
	return invoke(ctx, method, req, reply, cc, opts...)
}

// hasOp reports whether an operation matches, in any branch and at any depth.
func hasOp(txn *pb.TxnRequest, matches func(*pb.RequestOp) bool) bool {
	return slices.ContainsFunc(slices.Concat(txn.GetSuccess(), txn.GetFailure()), func(op *pb.RequestOp) bool {
		return matches(op) || hasOp(op.GetRequestTxn(), matches)
	})
}

func writes(op *pb.RequestOp) bool {
	return op.GetRequestPut() != nil || op.GetRequestDeleteRange() != nil
}

func readsAtRevision(op *pb.RequestOp) bool { return op.GetRequestRange().GetRevision() > 0 }
