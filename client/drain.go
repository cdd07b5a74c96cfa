package client

import (
	"context"
	"errors"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// quotaKeyBytes is what a quota charges for a key, beyond its name and value.
const quotaKeyBytes = 256

// Drains is for a recipe that ends a job or a message in a handler's transaction, and thereby frees some bytes in tx's
// namespace. The commit may then use the reserve of a full store (see [WithReserve]), whatever its context. It may use the
// reserve of a prefix only if [Tx.Put] and [Tx.Stage] add no more there than is freed, so that handlers leave it to locks.
// Writes of [Tx.StageLate] are not counted: they are built again before the reserve is used, and can refuse then.
func (tx *Tx) Drains(freed int) { tx.run.drain = &drain{ns: tx.ns, freed: freed} }

// drain is what was declared with Drains.
type drain struct {
	ns    string
	freed int
}

func (d *drain) freedBelow(prefix string) int {
	if strings.HasPrefix(d.ns, prefix) {
		return d.freed
	}
	return 0
}

// send executes the commit. One that drains is tried without the reserve first, to learn what is full.
func (r *txRun) send(ctx context.Context, co *core, m *marker) (*pb.TxnResponse, error) {
	if r.drain == nil {
		return r.buildAndSend(ctx, co, m)
	}
	resp, err := r.buildAndSend(WithoutReserve(ctx), co, m)
	if !r.needsReserve(err) {
		return resp, err
	}
	return r.buildAndSend(WithReserve(ctx), co, m)
}

// needsReserve reports whether the server has refused a commit for lack of space, and the commit may have the reserve.
func (r *txRun) needsReserve(err error) bool {
	refusal, ok := errors.AsType[*Error](err)
	if !ok || refusal.Uncertain || !errors.Is(refusal, ErrNoSpace) {
		return false
	}
	full, ok := errors.AsType[*QuotaError](err)
	return !ok || r.growthBelow(full.Prefix) <= r.drain.freedBelow(full.Prefix)
}

// growthBelow returns the most that Put, Delete and Stage add below a prefix. A key that was not read counts as missing.
func (r *txRun) growthBelow(prefix string) (n int) {
	for key, put := range r.written {
		n += putBytesBelow(prefix, put)
		if old := r.read[key]; old.ModRevision != 0 && strings.HasPrefix(key, prefix) && !put.GetIgnoreValue() {
			n -= len(key) + len(old.Value) + quotaKeyBytes
		}
	}
	for _, s := range r.staged {
		n += opBytesBelow(prefix, s.op)
	}
	return n
}

// putBytesBelow returns what a put, which may be nil, stores below a prefix.
func putBytesBelow(prefix string, put *pb.PutRequest) int {
	if put == nil || put.IgnoreValue || !strings.HasPrefix(string(put.Key), prefix) {
		return 0
	}
	return len(put.Key) + len(put.Value) + quotaKeyBytes
}

func opBytesBelow(prefix string, ops ...*pb.RequestOp) (n int) {
	for _, op := range ops {
		txn := op.GetRequestTxn()
		n += putBytesBelow(prefix, op.GetRequestPut())
		n += max(opBytesBelow(prefix, txn.GetSuccess()...), opBytesBelow(prefix, txn.GetFailure()...))
	}
	return n
}
