package state

import (
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// The line of a lock or an election, as etcd's clients and ours make it, is the keys "<name>/<lease in hex>", each with
// that lease. Nothing in this file bears on what a command does: it lets a line move faster (docs/internals/decisions.md).

// How many keys InLine and FirstInLine visit.
const (
	inLineKeys      = 8
	firstInLineKeys = 256
)

// JoinsLine returns the range of the waiters if r is a lock request, and otherwise nil. A lock request creates its key if
// absent, and lists the waiters by create revision.
func JoinsLine(r *pb.TxnRequest) *pb.RangeRequest {
	if len(r.GetCompare()) != 1 || len(r.GetSuccess()) < 2 {
		return nil
	}
	put, line := r.Success[0].GetRequestPut(), r.Success[1].GetRequestRange()
	if line.GetSortTarget() != pb.RangeRequest_CREATE || !isPlace(text(put.GetKey()), text(line.GetKey()), put.GetLease()) {
		return nil
	}
	return line
}

// InLine returns how many stand in a line at least.
func (m *Machine) InLine(line *pb.RangeRequest) int {
	r, places, seen := reader{live: m.live}, 0, 0
	r.ascend(boundsOf(line.GetKey(), line.GetRangeEnd()), func(v *Version) bool {
		if isPlace(v.Key, text(line.GetKey()), v.Lease()) {
			places++
		}
		seen++
		return seen < inLineKeys
	})
	return places
}

// FirstInLine returns the create revision of the place that is older than all other keys with the prefix. It returns 0 if
// there is no such place, or if the keys are too many for a quick look.
func (m *Machine) FirstInLine(prefix string) int64 {
	var first *Version
	seen, alone := 0, false
	m.live.Ascend(prefix, func(key string, v *Version) bool {
		switch {
		case !strings.HasPrefix(key, prefix):
			return false
		case first == nil || v.Create() < first.Create():
			first, alone = v, true
		case v.Create() == first.Create():
			alone = false
		}
		seen++
		return seen <= firstInLineKeys
	})
	if !alone || seen > firstInLineKeys || !isPlace(first.Key, prefix, first.Lease()) {
		return 0
	}
	return first.Create()
}

func isPlace(key, prefix string, lease int64) bool {
	var hex [16]byte
	rest, ok := strings.CutPrefix(key, prefix)
	return ok && lease != 0 && rest == string(strconv.AppendInt(hex[:0], lease, 16))
}
