package admission

import (
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Work is counted in the key visits of package state.
const (
	// bytesPerVisit is how many bytes of a write go through the log, on a slow disk, in the time of one visit.
	bytesPerVisit = 2
	// shortWork is the work up to which a read takes no turn, and a transaction is estimated without one.
	shortWork = 16 << 10
	// turnWorkMax is the most that one request takes of the pool. An account can have two such turns at once.
	turnWorkMax = workCapacity * 3 / 8
	// recentAge is how long a view is good for estimates. Each new view makes the applier copy the nodes that it writes to.
	recentAge = 10 * time.Millisecond
)

// recentView is a view for estimating the work of writes.
type recentView struct {
	*state.View
	taken time.Time
}

// recentView returns a view that is at most recentAge old if fresh has one, else an older one, or nil.
func (b *Budget) recentView(fresh func() (*state.View, bool)) *state.View {
	recent := b.recent.Load()
	if recent == nil || time.Since(recent.taken) > recentAge {
		if view, ok := fresh(); ok {
			b.recent.Store(&recentView{view, time.Now()})
			return view
		} else if recent == nil {
			return nil
		}
	}
	return recent.View
}

// countOps returns how many compares and operations a request has, and whether any is of more than one key.
func countOps(request any) (ops int64, ranged bool) {
	switch r := request.(type) {
	case *pb.RangeRequest:
		return 1, len(r.GetRangeEnd()) > 0
	case *pb.DeleteRangeRequest:
		return 1, len(r.GetRangeEnd()) > 0
	case *pb.TxnRequest:
		for _, c := range r.GetCompare() {
			ops++
			ranged = ranged || len(c.GetRangeEnd()) > 0
		}
		for _, branch := range [...][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
			for _, op := range branch {
				n := int64(1)
				wide := len(op.GetRequestRange().GetRangeEnd())+len(op.GetRequestDeleteRange().GetRangeEnd()) > 0
				if nested := op.GetRequestTxn(); nested != nil {
					n, wide = countOps(nested)
				}
				ops += n
				ranged = ranged || wide
			}
		}
	}
	return max(ops, 1), ranged
}

// estimate returns the work of a request of that many bytes. It is not known if it takes long to tell, or if there is no view.
func estimate(request any, bytes int64, view func() *state.View) (work int64, known bool) {
	ops, ranged := countOps(request)
	work = ops*state.WriteWork + bytes/bytesPerVisit
	if ranged {
		v := view()
		if v == nil {
			return turnWorkMax, false
		}
		visits := v.Work(request, work+shortWork)
		if _, txn := request.(*pb.TxnRequest); txn && visits > work+shortWork {
			return turnWorkMax, false
		}
		work += visits
	}
	return min(work, turnWorkMax), true
}

// awaitTurn waits until the caller may do the work of a request, and refuses a transaction that does too much. The caller
// releases the result, also after an error.
func (c *call) awaitTurn(request any, write bool, view func() *state.View) (turn fairshare.Hold, _ error) {
	work, known := estimate(request, c.requestBytes, view)
	if !write && work <= shortWork {
		return turn, nil
	}
	turn = c.account.Load().Hold(fairshare.Work)
	if err := c.take(&turn, work, errWorkFull); err != nil || known {
		return turn, err
	}
	ops, _ := countOps(request)
	v := view()
	visits := v.Work(request, turnWorkMax)
	turn.Resize(min(ops*state.WriteWork+c.requestBytes/bytesPerVisit+visits, turnWorkMax))
	if txn, ok := request.(*pb.TxnRequest); ok && write && visits > turnWorkMax {
		if err := v.CheckWork(txn); err != nil {
			return turn, turn.Account().Refuse(fairshare.Work, visits, c.budget.member().WireError(err))
		}
	}
	return turn, nil
}

// awaitWriteTurn is awaitTurn for a write to store.
func (c *call) awaitWriteTurn(store Store, request any) (fairshare.Hold, error) {
	return c.awaitTurn(request, true, func() *state.View {
		return c.budget.recentView(func() (*state.View, bool) { return store.View(), true })
	})
}
