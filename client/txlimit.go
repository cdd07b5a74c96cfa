package client

import (
	"errors"
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// textTooManyOps is a server's refusal of a transaction above its --max-txn-ops. It does not have the limit's value.
const textTooManyOps = "etcdserver: too many operations in txn request"

// explainOps adds the size, the limit and the way out to the refusal of a request with too many operations. They come
// first, because recipes store only the start of an error. A refusal with a longer text names a limit of its own.
func explainOps(err error, req *pb.TxnRequest) error {
	refusal, ok := errors.AsType[*Error](err)
	if !ok || !strings.HasSuffix(refusal.Message, textTooManyOps) {
		return err
	}
	return fmt.Errorf("%d operations or conditions exceed the server's limit (--max-txn-ops, 128 by default); "+
		"split the work into smaller transactions, jobs or batches, or raise the limit: %w", countOps(req), err)
}

// countOps returns the lowest limit under which a server accepts a request: the longest lists of all levels add up.
func countOps(req *pb.TxnRequest) int {
	nested := 0
	for _, branch := range [][]*pb.RequestOp{req.Success, req.Failure} {
		for _, op := range branch {
			if txn := op.GetRequestTxn(); txn != nil {
				nested = max(nested, countOps(txn))
			}
		}
	}
	return max(len(req.Compare), len(req.Success), len(req.Failure)) + nested
}
