package admission

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// unmeasuredKeysMax is how many keys a write may return without being measured before it is proposed.
const unmeasuredKeysMax = 256

// Store is the replicated store as a write sees it.
type Store interface {
	// View returns what this member has applied.
	View() *state.View
	// Read returns once this member has applied all that was committed before the call.
	Read(ctx context.Context) (*state.View, error)
}

// Write calls propose in the caller's turn, for a write of keys or leases whose response needs no reservation.
func (b *Budget) Write(ctx context.Context, store Store, request any, propose func() error) error {
	return b.paying(ctx).write(ctx, store, request, propose)
}

// WriteReturning is Write for a request that may return keys; asTxn is the request as a transaction. propose gives the
// allowance to its command, and returns ErrResponseDropped for state.ErrAllowance.
//
// A write cannot wait for memory, or be refused, once it is in the log. So a response that may be large is measured on the
// present state and reserved first. If it then turns out larger and does not fit, the write is applied like on every
// other member, and only its response is dropped.
func (b *Budget) WriteReturning(ctx context.Context, store Store, request any, asTxn *pb.TxnRequest,
	propose func(state.Allowance) error,
) error {
	c := b.paying(ctx)
	r := c.reserve()
	defer c.finish(r)
	if returnedKeys(asTxn) > unmeasuredKeysMax {
		turn, err := c.awaitWriteTurn(store, request)
		if err != nil {
			turn.Release()
			return err
		}
		r.state = state.Counting
		store.View().Measure(asTxn, r)
		turn.Release() // before the wait for memory: invariant 1
		if err := r.await(c); err != nil {
			return err
		}
	}
	r.noRetry = true
	err := c.write(ctx, store, request, func() error { return propose(r) })
	if errors.Is(err, ErrResponseDropped) {
		return r.account.Refuse(fairshare.Calls, r.charged(), err)
	}
	return err
}

// write calls propose in the caller's turn. A long write keeps its turn after its caller has left, until the member has
// caught up: otherwise callers with short deadlines could fill the log.
func (c *call) write(ctx context.Context, store Store, request any, propose func() error) error {
	turn, err := c.awaitWriteTurn(store, request)
	defer turn.Release()
	if err != nil {
		return err
	}
	if !c.detached {
		c.held.Resize(max(c.held.Amount(), requestWeight*c.requestBytes)) // a subcall has not paid for its request
	}
	err = propose()
	abandoned := err != nil && ctx.Err() != nil
	if abandoned && turn.Amount() > shortWork {
		_, _ = store.Read(c.budget.cfg.Stopped) // only the wait matters
	}
	if err == nil || abandoned {
		c.budget.keepUntilSaved(&c.held, c.requestBytes)
	}
	return err
}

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
