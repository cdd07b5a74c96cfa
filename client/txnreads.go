package client

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// etcd before 3.7 executes the top-level reads of a writing transaction only on the member that serves the client
// (https://github.com/etcd-io/etcd/issues/18667). If such a read names a compacted or future revision, that member refuses the
// transaction while the others apply it, and their data differs from then on. Every member executes nested reads. So
// each read at a revision is sent in a transaction of its own, which the caller does not see.

// nestPastReads wraps the reads at a revision among the operations of one branch.
func nestPastReads(branch []*pb.RequestOp) {
	for i, op := range branch {
		if op.GetRequestRange().GetRevision() > 0 {
			nested := &pb.TxnRequest{Success: []*pb.RequestOp{op}}
			branch[i] = &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: nested}}
		}
	}
}

// unnestPastReads unwraps the responses to the reads that nestPastReads has wrapped.
func (t *Txn) unnestPastReads(resp *pb.TxnResponse) {
	executed := t.elseOps
	if resp.Succeeded {
		executed = t.thenOps
	}
	for i, r := range resp.Responses {
		if executed[i].get != nil {
			resp.Responses[i] = unnestRead(r)
		}
	}
}

// unnestRead returns the response to a read, whether or not nestPastReads has wrapped that read.
func unnestRead(r *pb.ResponseOp) *pb.ResponseOp {
	if nested := r.GetResponseTxn(); nested != nil {
		return nested.Responses[0]
	}
	return r
}
