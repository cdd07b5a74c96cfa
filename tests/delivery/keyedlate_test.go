//go:build integration

package delivery

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// twoLostRequests loses the first two transactions that delete a key. The first one arrives when the second one is lost.
type twoLostRequests struct {
	deletes atomic.Int64
	late    atomic.Pointer[pb.TxnRequest]
}

func (l *twoLostRequests) intercept(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	txn, isTxn := req.(*pb.TxnRequest)
	if !isTxn || !deletesAKey(txn) {
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	switch l.deletes.Add(1) {
	case 1:
		l.late.Store(proto.CloneOf(txn))
	case 2:
		if err := invoke(ctx, method, l.late.Load(), new(pb.TxnResponse), cc); err != nil {
			return err
		}
	default:
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	return conformance.BrokenConnection(opts)
}

// deletesAKey reports whether a transaction, or one that is nested in it, deletes a key when it succeeds.
func deletesAKey(txn *pb.TxnRequest) bool {
	return slices.ContainsFunc(txn.GetSuccess(), func(op *pb.RequestOp) bool {
		return op.GetRequestDeleteRange() != nil || deletesAKey(op.GetRequestTxn())
	})
}

// The late copy of a replace arrives between two copies of a later removal, and cancels the job that the removal has read.
// The removal must not take that cancel signal for its own.
func TestResentRemovalRemovesTheJobOfALateReplace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		var network twoLostRequests
		c, _ := fixture.Start(t).ClientWith(client.Config{DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(network.intercept)}})
		q, err := queue.Open[string](ctx, c, queueName)
		require.NoError(t, err)
		_, err = q.Enqueue(ctx, "old", queue.Unique("key"), queue.Delay(time.Hour))
		require.NoError(t, err)

		tx := c.Begin(ctx)
		_, err = q.EnqueueTx(tx, "late", queue.Unique("key"), queue.Replace(), queue.Delay(time.Hour))
		require.NoError(t, err)
		_, err = tx.Commit(ctx)
		require.ErrorIs(t, err, client.ErrUncertain)

		removed, err := q.CancelUnique(ctx, "key")
		require.NoError(t, err)
		assert.True(t, removed)
		for in, err := range q.Items(ctx, queue.Filter{}) {
			require.NoError(t, err)
			t.Errorf("the job %s is left after the removal", in.Payload)
		}
	})
}
