package rpc

import (
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// KV serves ranges, puts, deletes, transactions and compaction.
type KV struct {
	store  Store
	guard  *Guard
	limits Limits
	budget *admission.Budget
	pb.UnsafeKVServer
}

// NewKV returns the KV service over store, whose responses are charged to budget.
func NewKV(store Store, guard *Guard, limits Limits, budget *admission.Budget) *KV {
	return &KV{store: store, guard: guard, limits: limits, budget: budget}
}

var _ pb.KVServer = (*KV)(nil)

// Range answers from a linearizable view, or from this member's own when the
// request says that it may.
func (s *KV) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	if err := checkRange(r); err != nil {
		return nil, err
	}
	view, err := s.view(ctx, r.Serializable, r)
	if err != nil {
		return nil, wireError(err)
	}
	return readWithin(ctx, s, view, r, view.RangeWithin)
}

// Put writes one key.
func (s *KV) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	if err := checkPut(r); err != nil {
		return nil, err
	}
	c := state.Command{Kind: state.KindPut, Request: r}
	return proposeInTurn[*pb.PutResponse](ctx, s.budget, s.store, c)
}

// DeleteRange deletes the keys of a range.
func (s *KV) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	if err := checkDeleteRange(r); err != nil {
		return nil, err
	}
	asTxn := &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}}}
	return proposeWithin[*pb.DeleteRangeResponse](ctx, s, state.Command{Kind: state.KindDeleteRange, Request: r}, asTxn)
}

// Txn runs a transaction. One that only reads does not go through the log.
func (s *KV) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	if err := checkTxn(r, s.limits.TxnOps); err != nil {
		return nil, err
	}
	if !state.IsReadOnly(r) {
		return proposeWithin[*pb.TxnResponse](ctx, s, state.Command{Kind: state.KindTxn, Request: r}, r)
	}
	view, err := s.view(ctx, isSerializable(r), r)
	if err != nil {
		return nil, wireError(err)
	}
	return readWithin(ctx, s, view, r, view.TxnWithin)
}

// readWithin builds the response to a read of view in its turn, once the budget has the memory for it.
func readWithin[Q proto.Message, R response](ctx context.Context, s *KV, view *state.View, request Q,
	read func(Q, state.Allowance) (R, error),
) (resp R, err error) {
	err = s.budget.Read(ctx, view, request, func(a state.Allowance) (err error) {
		resp, err = read(request, a)
		return err
	})
	if err == nil {
		s.store.FillHeader(resp.GetHeader())
	}
	return resp, wireError(err)
}

// Compact drops the history before a revision. With physical set it returns
// when the dropped versions are gone from memory and from the checkpoint.
func (s *KV) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	resp, err := propose[*pb.CompactionResponse](ctx, s.store, state.Command{Kind: state.KindCompact, Request: r})
	if err != nil || !r.Physical {
		return resp, err
	}
	return resp, wireError(s.store.WaitCompacted(ctx, r.Revision))
}

// RangeStream answers a range in chunks of one view. The chunks, merged, are
// the response that Range gives; the last one carries header, count and more.
func (s *KV) RangeStream(r *pb.RangeRequest, stream grpc.ServerStreamingServer[pb.RangeStreamResponse]) error {
	if err := checkRangeStream(r); err != nil {
		return err
	}
	view, err := s.view(stream.Context(), r.Serializable, r)
	if err != nil {
		return wireError(err)
	}
	read := func(page *pb.RangeRequest) (*pb.RangeResponse, error) {
		return readWithin(stream.Context(), s, view, page, func(page *pb.RangeRequest, a state.Allowance) (*pb.RangeResponse, error) {
			return readChunk(view, page, s.limits.RequestBytes, a)
		})
	}
	err = streamRange(read, r, s.limits.RequestBytes, func(chunk *pb.RangeResponse) error {
		return stream.Send(&pb.RangeStreamResponse{RangeResponse: chunk})
	})
	return wireError(err)
}

// view returns a view that the caller may have the answer to r from.
func (s *KV) view(ctx context.Context, serializable bool, r proto.Message) (view *state.View, err error) {
	if serializable {
		view = s.store.View()
	} else if view, err = s.store.Read(ctx); err != nil {
		return nil, err
	}
	return view, s.guard.Read(ctx, view.Auth(), r)
}

// isSerializable reports whether a read-only transaction may be answered by
// this member alone. etcd says yes for one that has compares and no range;
// its answer may then be stale, so here it is linearizable.
func isSerializable(r *pb.TxnRequest) bool {
	ranges := 0
	for op := range rangesOf(r) {
		if op == nil || !op.Serializable {
			return false
		}
		ranges++
	}
	return ranges > 0
}

// response is a response with a header.
type response interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}

// newHeader returns the header of a response at the current revision.
func newHeader(store Store) *pb.ResponseHeader {
	h := &pb.ResponseHeader{}
	store.FillHeader(h)
	return h
}

// errResponseType can only mean a fault of ours: a command was answered by a
// message of another kind.
var errResponseType = errors.New("rpc: response of an unexpected type")

// propose sends a command through the log and completes the header of its
// response.
func propose[R response](ctx context.Context, store Store, c state.Command) (R, error) {
	var none R
	reserve := metadata.ValueFromIncomingContext(ctx, latchkeyv1.MetadataReserve)
	c.Reserve = slices.Contains(reserve, "true")
	c.HalfReserve = slices.Contains(reserve, latchkeyv1.ReserveHalf)
	msg, err := store.Propose(ctx, c)
	if err != nil {
		return none, wireError(err)
	}
	resp, ok := msg.(R)
	if !ok {
		return none, wireError(errResponseType)
	}
	store.FillHeader(resp.GetHeader())
	return resp, nil
}

// proposeInTurn is propose for a client's write of keys or leases, which waits for its turn in the budget.
func proposeInTurn[R response](ctx context.Context, budget *admission.Budget, store Store, c state.Command) (resp R, err error) {
	err = budget.Write(ctx, store, c.Request, func() (err error) {
		resp, err = propose[R](ctx, store, c)
		return err
	})
	return resp, err
}

// proposeWithin is proposeInTurn for a write that may return keys; asTxn is the request as a transaction.
func proposeWithin[R response](ctx context.Context, s *KV, c state.Command, asTxn *pb.TxnRequest) (resp R, err error) {
	err = s.budget.WriteReturning(ctx, s.store, c.Request, asTxn, func(a state.Allowance) (err error) {
		c.Allowance = a
		resp, err = propose[R](ctx, s.store, c)
		return err
	})
	return resp, err
}
