package rpc

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/admit"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// unmeasuredKeysMax is how many keys a write may return without being measured before it is proposed.
const unmeasuredKeysMax = 256

// returnedKeys returns how many keys the response to a write may have, or any number above unmeasuredKeysMax.
func returnedKeys(request proto.Message) int64 {
	const many = unmeasuredKeysMax + 1
	switch r := request.(type) {
	case *pb.DeleteRangeRequest:
		if r.GetPrevKv() && len(r.RangeEnd) > 0 {
			return many
		} else if r.GetPrevKv() {
			return 1
		}
	case *pb.RangeRequest:
		switch {
		case r == nil || r.CountOnly:
		case len(r.RangeEnd) == 0:
			return 1
		case r.Limit > 0:
			return min(r.Limit, many)
		default:
			return many
		}
	case *pb.TxnRequest:
		return max(returnedByOps(r.GetSuccess()), returnedByOps(r.GetFailure()))
	}
	return 0
}

func returnedByOps(ops []*pb.RequestOp) (keys int64) {
	for _, op := range ops {
		switch o := op.GetRequest().(type) {
		case *pb.RequestOp_RequestRange:
			keys += returnedKeys(o.RequestRange)
		case *pb.RequestOp_RequestDeleteRange:
			keys += returnedKeys(o.RequestDeleteRange)
		case *pb.RequestOp_RequestTxn:
			keys += returnedKeys(o.RequestTxn)
		case *pb.RequestOp_RequestPut:
			if o.RequestPut.GetPrevKv() {
				keys++
			}
		}
	}
	return keys
}

// proposeWithin proposes a write that returns keys; asTxn is the request as a transaction.
//
// A write cannot wait for memory, or be refused, once it is in the log. So a response that may be large is measured on the
// present state and reserved first. If it then turns out larger and the budget has no room, the write is applied like on
// every other member, and only its response is dropped.
func proposeWithin[R response](ctx context.Context, s *KV, c state.Command, asTxn *pb.TxnRequest) (resp R, err error) {
	call := s.budget.paying(ctx)
	r := call.reserve()
	defer call.finish(r)
	if returnedKeys(asTxn) > unmeasuredKeysMax {
		turn, err := call.awaitWriteTurn(s.store, c.Request)
		if r.state = state.Counting; err == nil {
			s.store.View().Measure(asTxn, r)
		}
		if turn.Release(); err == nil { // nothing waits for memory in its turn
			err = r.await(call)
		}
		if err != nil {
			return resp, err
		}
	}
	r.noRetry, c.Allowance = true, r
	resp, err = proposeInTurn[R](ctx, call, s.store, c)
	if errors.Is(err, errResponseDropped) {
		err = r.account.Refuse(admit.Calls, r.charged(), err)
	}
	return resp, err
}
