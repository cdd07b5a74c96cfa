package state

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// The reserve above a limit is this share of the limit, but no less than reserveFloorBytes. Apply depends on these numbers,
// so a change needs a new cluster version.
const (
	reserveShare      = 10
	reserveFloorBytes = 4 << 20
)

// ReserveBytes returns the size of the reserve above a limit, of the store or of a prefix.
func ReserveBytes(limit int64) int64 { return max(limit/reserveShare, reserveFloorBytes) }

// reservePart is how many quarters of a prefix's reserve a command may use. So the data that handlers add cannot stop
// workers, and what workers leave behind, such as dead letters, cannot stop locks and elections.
type reservePart int64

const (
	noReserve     reservePart = 0
	halfReserve   reservePart = 2 // Command.HalfReserve
	commonReserve reservePart = 3
	wholeReserve  reservePart = 4 // commands that put only keys with a lease
)

func reserveOf(c *Command) reservePart {
	if !c.PrefixReserve {
		return noReserve
	}
	if c.HalfReserve {
		return halfReserve
	}
	put, _ := c.Request.(*pb.PutRequest)
	txn, _ := c.Request.(*pb.TxnRequest)
	if isUnleased(put) || putsUnleased(txn) {
		return commonReserve
	}
	return wholeReserve
}

// above returns how far a command may take the usage of q above its limit.
func (p reservePart) above(q Quota) int64 {
	if p == noReserve {
		return 0
	}
	return q.Excess + ReserveBytes(q.Limit)/int64(wholeReserve)*int64(p)
}

// isUnleased reports whether a put, which may be nil, neither names a lease nor keeps that of its key.
func isUnleased(r *pb.PutRequest) bool { return r != nil && r.Lease == 0 && !r.IgnoreLease }

// putsUnleased reports whether any branch of a transaction, which may be nil, has such a put.
func putsUnleased(r *pb.TxnRequest) bool {
	unleased := func(op *pb.RequestOp) bool { return isUnleased(op.GetRequestPut()) || putsUnleased(op.GetRequestTxn()) }
	return slices.ContainsFunc(r.GetSuccess(), unleased) || slices.ContainsFunc(r.GetFailure(), unleased)
}
