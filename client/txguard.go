package client

import pb "go.etcd.io/etcd/api/v3/etcdserverpb"

// txGuard is what Require adds.
type txGuard struct {
	lost     error
	compares []*pb.Compare
}

// Require adds a guard to the commit. If it does not hold, Update ends with an error that wraps lost and
// [ErrGuardFailed], and does not run again.
func (tx *Tx) Require(lost error, guard ...Compare) {
	compares := tx.wire(guard)
	tx.run.guards = append(tx.run.guards, txGuard{lost: lost, compares: compares})
	for i, c := range compares {
		if guard[i].hold {
			tx.run.holds = append(tx.run.holds, c)
		}
	}
}

// guarded nests a request in the run's guards, the first one outermost. A guard that fails evaluates all holds.
func (r *txRun) guarded(req *pb.TxnRequest) *pb.TxnRequest {
	var checkHolds []*pb.RequestOp
	if len(r.holds) > 0 {
		checkHolds = nestTxn(&pb.TxnRequest{Compare: r.holds})
	}
	for i := len(r.guards) - 1; i >= 0; i-- {
		req = &pb.TxnRequest{Compare: r.guards[i].compares, Success: nestTxn(req), Failure: checkHolds}
	}
	return req
}

func nestTxn(req *pb.TxnRequest) []*pb.RequestOp {
	return []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: req}}}
}

// failure returns the guard's error, given the response at its level.
func (g txGuard) failure(resp *pb.TxnResponse) error {
	err := guardFailed(g.lost)
	if len(resp.Responses) > 0 && !resp.Responses[0].GetResponseTxn().GetSucceeded() {
		return &holdError{err}
	}
	return err
}

// holdError is the failure of a guard while a condition of [Compare.AsHold] is false, in any guard of the transaction.
type holdError struct{ error }

func (e *holdError) Unwrap() error { return e.error }

// HoldLost marks the error for recipes/internal/attempt.
func (*holdError) HoldLost() {}
