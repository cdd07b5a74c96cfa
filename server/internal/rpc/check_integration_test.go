//go:build integration

package rpc

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// TestCheckTxnWithManyDeletes: who sends as many deletions as fit into a request, nested, with the greatest first, does
// not keep the member busy for long.
func TestCheckTxnWithManyDeletes(t *testing.T) {
	const wide, levels = 20, 4
	n := wide * wide * wide * wide
	var nest func(levels int) []*pb.RequestOp
	nest = func(levels int) []*pb.RequestOp {
		ops := make([]*pb.RequestOp, wide)
		for i := range ops {
			if levels > 1 {
				ops[i] = txnOp(nest(levels-1), nil)
				continue
			}
			n--
			ops[i] = deleteOp(string([]byte{byte(n >> 16), byte(n >> 8), byte(n)}), "")
		}
		return ops
	}
	r := &pb.TxnRequest{Success: nest(levels)}
	require.Less(t, proto.Size(r), DefaultRequestBytes)
	limit := 10 * time.Second
	if testrun.Race {
		limit = time.Minute
	}
	start := time.Now()
	require.NoError(t, checkTxn(r, DefaultTxnOps))
	require.Less(t, time.Since(start), limit)
}
