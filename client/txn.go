package client

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Txn builds a transaction. If all conditions hold, it executes the operations of Then, and otherwise those of Else,
// atomically and at one revision. Use the builder from one goroutine, and commit it once.
//
//	res, err := c.Txn().
//		If(client.ModRevision("a").Equal(rev)).
//		Then(client.OpPut("a", v), client.OpGet("b")).
//		Else(client.OpGet("a")).
//		Commit(ctx)
type Txn struct {
	client   *Client
	compares []Compare
	thenOps  []Op
	elseOps  []Op
	local    bool    // see Serializable
	epoch    *uint64 // see InEpoch
}

// TxnResult is the result of a transaction.
type TxnResult struct {
	// Succeeded reports whether the conditions held. Results come from Then if so, and from Else otherwise.
	Succeeded bool
	// Revision is the revision of the transaction's writes, or the current one when it wrote nothing.
	Revision Revision
	// Results has one element for each operation that was executed, in order.
	Results []OpResult
}

// OpResult is the result of one operation in a transaction. Exactly one field is set.
type OpResult struct {
	Get    *GetResult
	Put    *PutResult
	Delete *DeleteResult
	Txn    *TxnResult
}

// Txn starts to build a transaction.
func (c *Client) Txn() *Txn { return &Txn{client: c} }

// If adds conditions. Without any, the transaction succeeds.
func (t *Txn) If(compares ...Compare) *Txn {
	t.compares = append(t.compares, compares...)
	return t
}

// Then adds operations for the case that all conditions hold.
func (t *Txn) Then(ops ...Op) *Txn {
	t.thenOps = append(t.thenOps, ops...)
	return t
}

// Else adds operations for the case that a condition does not hold.
func (t *Txn) Else(ops ...Op) *Txn {
	t.elseOps = append(t.elseOps, ops...)
	return t
}

// Serializable lets a member evaluate a read-only transaction against its local state, which can be stale. Commit fails
// if the transaction writes.
func (t *Txn) Serializable() *Txn {
	t.local = true
	return t
}

// InEpoch ties the transaction to one [Client.Epoch]. If the cluster has been re-created or restored since, Commit returns
// [ErrClusterChanged] and nothing is executed. Use it when the conditions or values come from an earlier read, because
// another cluster uses the same revisions again. Take the epoch before that read.
func (t *Txn) InEpoch(epoch uint64) *Txn {
	t.epoch = &epoch
	return t
}

// Commit executes the transaction. A false condition is not an error; check Succeeded. It is a request.
//
// Errors include [ErrTooManyOps], [ErrDuplicateKey], those of the operations, and [ErrUncertain] if it may have
// written.
func (t *Txn) Commit(ctx context.Context) (*TxnResult, error) {
	req, err := t.wire(t.client.ns)
	if err != nil {
		return nil, &Error{Op: methodTxn.name, Kind: err}
	}
	m := methodTxn
	if t.writes() {
		nestPastReads(req.Success)
		nestPastReads(req.Failure)
	} else {
		m = methodTxnRead
	}
	m.epoch = t.epoch
	if t.local {
		if !m.read {
			return nil, &Error{Op: m.name, Kind: ErrInvalid, Message: "a transaction that writes cannot be serializable"}
		}
		localize(req)
	}
	bare := !t.local && len(req.Compare) > 0 && len(req.Success) == 0 && len(req.Failure) == 0
	if bare {
		req.Success = []*pb.RequestOp{linearize(req.Compare)}
	}
	var resp pb.TxnResponse
	if err := t.client.core.call(ctx, m, req, &resp); err != nil {
		return nil, err
	}
	if bare {
		resp.Responses = nil
	}
	t.unnestPastReads(&resp)
	return txnResult(&resp, t.client.ns), nil
}

// localize makes every read of a transaction serializable.
func localize(req *pb.TxnRequest) {
	for _, ops := range [...][]*pb.RequestOp{req.Success, req.Failure} {
		for _, op := range ops {
			if r := op.GetRequestRange(); r != nil {
				r.Serializable = true
			} else if nested := op.GetRequestTxn(); nested != nil {
				localize(nested)
			}
		}
	}
}

// linearize returns an operation for a transaction that only compares. etcd answers such a one from the member's own
// state, which may be old; a read that is linearizable, and costs next to nothing, makes the judgement so too.
func linearize(compares []*pb.Compare) *pb.RequestOp {
	key := []byte{0}
	if len(compares) > 0 {
		key = compares[0].Key
	}
	read := &pb.RangeRequest{Key: key, CountOnly: true}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: read}}
}

// writes says whether the transaction may change something, whichever way it goes.
func (t *Txn) writes() bool {
	return slices.ContainsFunc(t.thenOps, Op.writes) || slices.ContainsFunc(t.elseOps, Op.writes)
}

// wire returns the transaction as the server must see it for a client with namespace ns.
func (t *Txn) wire(ns string) (*pb.TxnRequest, error) {
	out := &pb.TxnRequest{}
	var err error
	if out.Compare, err = wireCompares(t.compares, ns); err != nil {
		return nil, err
	}
	if out.Success, err = wireOps(t.thenOps, ns); err != nil {
		return nil, err
	}
	out.Failure, err = wireOps(t.elseOps, ns)
	return out, err
}

func txnResult(r *pb.TxnResponse, ns string) *TxnResult {
	return &TxnResult{Succeeded: r.Succeeded, Revision: revisionOf(r.Header), Results: opResults(r.Responses, ns)}
}

// GuardedTxn builds a transaction that commits only while a guard holds, such as ownership of a lock. A failed guard
// returns the error given to [Client.Guarded]. A false If condition returns a result with Succeeded false.
type GuardedTxn struct {
	inner Txn
	guard []Compare
	lost  error
}

// Guarded starts to build a transaction under a guard. Commit returns an error that wraps both lost and
// [ErrGuardFailed], and nothing is executed, when one of the guard's conditions does not hold.
func (c *Client) Guarded(lost error, guard ...Compare) *GuardedTxn {
	return &GuardedTxn{inner: Txn{client: c}, guard: guard, lost: lost}
}

// If adds conditions of the caller's own.
func (t *GuardedTxn) If(compares ...Compare) *GuardedTxn { t.inner.If(compares...); return t }

// Then adds operations for the case that the guard and all conditions hold.
func (t *GuardedTxn) Then(ops ...Op) *GuardedTxn { t.inner.Then(ops...); return t }

// Else adds operations for the case that the guard holds but a condition does not.
func (t *GuardedTxn) Else(ops ...Op) *GuardedTxn { t.inner.Else(ops...); return t }

// Commit executes the transaction. The result is that of the caller's own If, Then and Else. It is a request.
func (t *GuardedTxn) Commit(ctx context.Context) (*TxnResult, error) {
	outer := t.inner.client.Txn().If(t.guard...).Then(Op{txn: &t.inner})
	res, err := outer.Commit(ctx)
	if err != nil {
		return nil, err
	}
	if !res.Succeeded {
		return nil, guardFailed(t.lost)
	}
	inner := res.Results[0].Txn
	inner.Revision = res.Revision
	return inner, nil
}

// guardError says that a guard does not hold, in the words of who had set it.
type guardError struct{ lost error }

func guardFailed(lost error) error {
	if lost == nil {
		return ErrGuardFailed
	}
	return &guardError{lost: lost}
}

func (e *guardError) Error() string   { return ErrGuardFailed.Error() + ": " + e.lost.Error() }
func (e *guardError) Unwrap() []error { return []error{ErrGuardFailed, e.lost} }
