package conformance

import (
	"bytes"
	"context"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client"
)

// CheckReadsOfWrites returns a configuration whose client fails the test if a transaction puts a key, and reads a single
// key that it does not compare. etcd before 3.7 checks the permission for such a read on one member only.
func CheckReadsOfWrites(t testing.TB) client.Config {
	return Intercept(func(_ context.Context, req, _ any, send func() error) error {
		txn, _ := req.(*pb.TxnRequest)
		ops := slices.Concat(txn.GetSuccess(), txn.GetFailure())
		if !slices.ContainsFunc(ops, func(op *pb.RequestOp) bool { return op.GetRequestPut() != nil }) {
			return send()
		}
		for _, op := range ops {
			read := op.GetRequestRange()
			if read == nil || len(read.GetRangeEnd()) > 0 {
				continue
			}
			if !slices.ContainsFunc(txn.GetCompare(), func(c *pb.Compare) bool { return bytes.Equal(c.GetKey(), read.GetKey()) }) {
				t.Errorf("a write reads the key %q without comparing it", read.GetKey())
			}
		}
		return send()
	})
}
