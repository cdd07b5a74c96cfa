package state

import (
	"bytes"
	"cmp"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// txnResponse is a response and its header in one allocation.
type txnResponse struct {
	response pb.TxnResponse
	header   pb.ResponseHeader
}

// IsReadOnly reports whether neither branch of the transaction, nor of any nested in it, holds a write. etcd counts
// every nested transaction as a write; the answers are the same.
func IsReadOnly(r *pb.TxnRequest) bool {
	return readOnly(r.GetSuccess()) && readOnly(r.GetFailure())
}

func readOnly(ops []*pb.RequestOp) bool {
	for _, op := range ops {
		switch o := op.GetRequest().(type) {
		case *pb.RequestOp_RequestPut, *pb.RequestOp_RequestDeleteRange:
			return false
		case *pb.RequestOp_RequestTxn:
			if !IsReadOnly(o.RequestTxn) {
				return false
			}
		}
	}
	return true
}

// txn runs one transaction in three passes over the request, as etcd does. The first evaluates all compares, also the
// nested ones, on the state before the transaction, and so fixes the branches and their work. The second checks the operations
// on these branches, on the same state: from then on nothing can fail but the archive. The third carries them out in
// order, each seeing what those before it wrote.
type txn struct {
	read  reader // the state before the transaction
	m     *Machine
	taken []bool // outcome of the compares of each transaction on the path, in the order of the passes
	next  int    // the transaction that a pass is at
	err   error  // the archive's or the allowance's, in the third pass

	allowance Allowance // nil: unlimited
	reserve   reservePart
}

// txn carries out a transaction. When the archive fails or a refuses, the writes are made all the same, since the other
// members make them; only the answer is missing.
func (m *Machine) txn(r *pb.TxnRequest, a Allowance, reserve reservePart) (*pb.TxnResponse, error) {
	t := txn{read: m.reader(), m: m, taken: m.taken[:0], allowance: a, reserve: reserve}
	return t.run(r)
}

// txnWrites is txn without an answer, and so without the reads: they may visit many keys, or the archive.
func (m *Machine) txnWrites(r *pb.TxnRequest, reserve reservePart) error {
	t := txn{read: m.reader(), m: m, taken: m.taken[:0], reserve: reserve}
	if err := t.prepare(r); err != nil {
		return err
	}
	t.write(r)
	return nil
}

// prepare makes the first two passes, and checks the quotas.
func (t *txn) prepare(r *pb.TxnRequest) error {
	if err := t.plan(r); err != nil {
		return err
	}
	err := t.check(r)
	t.next = 0
	if err != nil || t.m == nil {
		return err
	}
	return t.m.admitTxn(r, t.taken, t.reserve)
}

func (t *txn) run(r *pb.TxnRequest) (*pb.TxnResponse, error) {
	if err := t.prepare(r); err != nil {
		return nil, err
	}
	response := t.execute(r)
	if t.err != nil {
		return nil, t.err
	}
	response.Header.Revision = t.now()
	return response, nil
}

// decide evaluates the compares. Its outcomes mean nothing once w is exceeded.
func (t *txn) decide(r *pb.TxnRequest, w *work) {
	t.taken = append(t.taken, t.read.holdAll(r.GetCompare(), w))
	for _, op := range branch(r, t.taken[len(t.taken)-1]) {
		if o, ok := op.GetRequest().(*pb.RequestOp_RequestTxn); ok {
			t.decide(o.RequestTxn, w)
		}
	}
}

func branch(r *pb.TxnRequest, success bool) []*pb.RequestOp {
	if success {
		return r.GetSuccess()
	}
	return r.GetFailure()
}

// check is the second pass.
func (t *txn) check(r *pb.TxnRequest) error {
	ops := branch(r, t.taken[t.next])
	t.next++
	for _, op := range ops {
		var err error
		switch o := op.GetRequest().(type) {
		case *pb.RequestOp_RequestRange:
			err = t.read.checkRevision(o.RequestRange.GetRevision())
		case *pb.RequestOp_RequestPut:
			err = t.m.checkPut(o.RequestPut)
		case *pb.RequestOp_RequestTxn:
			err = t.check(o.RequestTxn)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkRevision is resolve for a range within a transaction. A quirk of etcd's (#13871): a negative revision is
// compared with the compact revision there, instead of meaning the current one.
func (r *reader) checkRevision(rev int64) error {
	if rev < 0 && rev < r.compact {
		return ErrCompacted
	}
	_, err := r.resolve(rev)
	return err
}

// execute is the third pass. As in etcd, the header of a nested response is empty.
func (t *txn) execute(r *pb.TxnRequest) *pb.TxnResponse {
	success := t.taken[t.next]
	t.next++
	ops := branch(r, success)
	a := new(txnResponse)
	a.response.Header, a.response.Succeeded = &a.header, success
	slab := make([]pb.ResponseOp, len(ops))
	a.response.Responses = make([]*pb.ResponseOp, len(ops))
	for i, op := range ops {
		a.response.Responses[i] = &slab[i]
		t.executeOp(op, &slab[i])
	}
	return &a.response
}

// write is the third pass where nobody wants the answer.
func (t *txn) write(r *pb.TxnRequest) {
	ops := branch(r, t.taken[t.next])
	t.next++
	for _, op := range ops {
		switch o := op.GetRequest().(type) {
		case *pb.RequestOp_RequestPut:
			t.m.store(o.RequestPut)
		case *pb.RequestOp_RequestDeleteRange:
			t.m.deleteKeys(o.RequestDeleteRange, nil)
		case *pb.RequestOp_RequestTxn:
			t.write(o.RequestTxn)
		}
	}
}

// executeOp carries out one operation; one with nothing in it has an answer with nothing in it.
func (t *txn) executeOp(op *pb.RequestOp, to *pb.ResponseOp) {
	var err error
	switch o := op.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		var response *pb.RangeResponse
		response, err = t.rangeKeys(o.RequestRange)
		to.Response = &pb.ResponseOp_ResponseRange{ResponseRange: response}
	case *pb.RequestOp_RequestPut:
		response := t.m.putChecked(o.RequestPut)
		to.Response, err = &pb.ResponseOp_ResponsePut{ResponsePut: response}, chargePrevious(t.allowance, response.PrevKv)
	case *pb.RequestOp_RequestDeleteRange:
		var response *pb.DeleteRangeResponse
		response, err = t.m.deleteRange(o.RequestDeleteRange, t.allowance)
		to.Response = &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: response}
	case *pb.RequestOp_RequestTxn:
		to.Response = &pb.ResponseOp_ResponseTxn{ResponseTxn: t.execute(o.RequestTxn)}
	}
	t.err = cmp.Or(t.err, err)
}

// rangeKeys reads the state as the transaction has made it so far.
func (t *txn) rangeKeys(q *pb.RangeRequest) (*pb.RangeResponse, error) {
	if t.err != nil && t.allowance != nil && t.allowance.Charge(0) == Refused {
		return nil, ErrAllowance
	}
	if t.m == nil {
		return t.read.rangeKeys(q, t.allowance)
	}
	r := t.m.reader()
	return r.rangeKeys(q, t.allowance)
}

func (t *txn) now() int64 {
	if t.m == nil {
		return t.read.revision
	}
	return t.m.now()
}

// holdAll reports whether all compares hold; it is true for none. It counts its work, and gives up when w is exceeded.
func (r *reader) holdAll(compares []*pb.Compare, w *work) bool {
	for _, c := range compares {
		if w.exceeded() || !r.holds(c, w) {
			return false
		}
	}
	return true
}

// holds reports whether all keys in the compare's range satisfy it. A range without keys is compared as one key with
// all fields zero, but its value compares as false whatever is asked: a missing value is not an empty one.
func (r *reader) holds(c *pb.Compare, w *work) bool {
	ok, none, weight := true, true, visitWeight(len(c.GetRangeEnd())+len(c.GetValue()))
	r.ascend(boundsOf(c.GetKey(), c.GetRangeEnd()), func(v *Version) bool {
		none, ok = false, satisfies(c, v)
		w.done += weight
		return ok && !w.exceeded()
	})
	if none {
		return c.GetTarget() != pb.Compare_VALUE && satisfies(c, &Version{})
	}
	return ok
}

// satisfies reports whether one version satisfies the compare. As in etcd, an operand of another type than the target's
// counts as zero, an unknown target compares as equal, and an unknown result is true.
func satisfies(c *pb.Compare, v *Version) bool {
	d := 0
	switch c.GetTarget() {
	case pb.Compare_VALUE:
		d = bytes.Compare(v.Value, c.GetValue())
	case pb.Compare_CREATE:
		d = cmp.Compare(v.Create(), c.GetCreateRevision())
	case pb.Compare_MOD:
		d = cmp.Compare(v.Mod, c.GetModRevision())
	case pb.Compare_VERSION:
		d = cmp.Compare(v.Count(), c.GetVersion())
	case pb.Compare_LEASE:
		d = cmp.Compare(v.Lease(), c.GetLease())
	}
	switch c.GetResult() {
	case pb.Compare_EQUAL:
		return d == 0
	case pb.Compare_NOT_EQUAL:
		return d != 0
	case pb.Compare_GREATER:
		return d > 0
	case pb.Compare_LESS:
		return d < 0
	default:
		return true
	}
}
