package state

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// A command is refused if, as a whole, it would raise the usage of a prefix and leave it above the limit. That is decided
// before the first write. So deletions, moves within a prefix, and puts that do not grow a key always pass.

// QuotaError is the refusal of a command by the quota of a prefix. It matches ErrNoSpace.
type QuotaError struct{ Quota Quota }

func (e *QuotaError) Error() string {
	return fmt.Sprintf("%v: prefix %q uses %d of %d bytes", ErrNoSpace, e.Quota.Prefix, e.Quota.Used, e.Quota.Limit)
}

// Unwrap returns ErrNoSpace.
func (e *QuotaError) Unwrap() error { return ErrNoSpace }

// addRefusal counts the error of a command, if it is a QuotaError.
func (c *Counts) addRefusal(err error) {
	if refusal, ok := errors.AsType[*QuotaError](err); ok {
		c.QuotaRefusals++
		c.LastRefusing = refusal.Quota
	}
}

// admits reports whether the usage may change by growth.
func (q Quota) admits(growth int64, reserve reservePart) bool {
	return growth <= 0 || q.Used+growth-q.Limit <= reserve.above(q)
}

// refusing returns the innermost quota of key that does not admit growth, or nil.
func (t *quotaTable) refusing(key string, growth int64, reserve reservePart) *Quota {
	for i := t.innermost(key); i != noQuota; i = t.parents[i] {
		if !t.rows[i].admits(growth, reserve) {
			return &t.rows[i]
		}
	}
	return nil
}

// QuotaRefusal returns the *QuotaError with which the command would be refused now, or nil. It changes nothing.
func (m *Machine) QuotaRefusal(c *Command) error {
	if len(m.quotas.rows) == 0 {
		return nil
	}
	switch r := c.Request.(type) {
	case *pb.PutRequest:
		return m.admitPut(r, reserveOf(c))
	case *pb.TxnRequest:
		t := txn{read: m.reader(), m: m}
		if t.plan(r) == nil {
			return m.admitTxn(r, t.taken, reserveOf(c))
		}
	}
	return nil
}

// admitPut checks a put that is a command of its own. It looks the key up only close to a limit.
func (m *Machine) admitPut(r *pb.PutRequest, reserve reservePart) error {
	key := text(r.GetKey())
	if m.quotas.refusing(key, costOfPut(r), reserve) == nil {
		return nil
	}
	prev, _ := m.live.Get(key)
	if q := m.quotas.refusing(key, growthOfPut(r, prev), reserve); q != nil {
		return &QuotaError{*q}
	}
	return nil
}

// growthOfPut returns by how much a put changes the live data. prev is the key's live version, or nil.
func growthOfPut(r *pb.PutRequest, prev *Version) int64 {
	switch {
	case prev == nil:
		return costOfPut(r)
	case r.GetIgnoreValue():
		return 0
	default:
		return costOfPut(r) - liveBytes(prev)
	}
}

// admitTxn checks the branches of a transaction that are taken.
func (m *Machine) admitTxn(r *pb.TxnRequest, taken []bool, reserve reservePart) error {
	if len(m.quotas.rows) == 0 || m.quotas.admitsAllPuts(r, taken, reserve) {
		return nil
	}
	growth := m.growthOfTxn(r, taken)
	for _, i := range slices.Backward(slices.Sorted(maps.Keys(growth))) { // inner prefixes first
		if q := m.quotas.rows[i]; !q.admits(growth[i], reserve) {
			return &QuotaError{q}
		}
	}
	return nil
}

// admitsAllPuts reports whether the quotas of each put have room for it and for all puts before it, as if each created a
// key. That settles a transaction far from the limits without a look at the keys.
func (t *quotaTable) admitsAllPuts(r *pb.TxnRequest, taken []bool, reserve reservePart) bool {
	admitted := true
	var cost int64
	onPath(r, taken, func(op *pb.RequestOp) {
		if put := op.GetRequestPut(); put != nil && admitted {
			cost += costOfPut(put)
			admitted = t.refusing(text(put.GetKey()), cost, reserve) == nil
		}
	})
	return admitted
}

// growthOfTxn returns by how much a transaction changes the usage of each row of the quota table. Its writes may overlap, so
// it makes them on a copy of the tree.
func (m *Machine) growthOfTxn(r *pb.TxnRequest, taken []bool) map[int]int64 {
	growth := make(map[int]int64)
	charge := func(key string, n int64) {
		for i := m.quotas.innermost(key); i != noQuota; i = m.quotas.parents[i] {
			growth[i] += n
		}
	}
	scratch := reader{live: m.live.Copy()}
	onPath(r, taken, func(op *pb.RequestOp) {
		if put := op.GetRequestPut(); put != nil {
			key := text(put.GetKey())
			prev, _ := scratch.live.Get(key)
			if n := growthOfPut(put, prev); n != 0 {
				charge(key, n)
				scratch.live.Set(key, &Version{Key: key, Value: put.GetValue()})
			}
		}
		if del := op.GetRequestDeleteRange(); del != nil {
			inRange := func(yield func(*Version) bool) { scratch.ascend(boundsOf(del.GetKey(), del.GetRangeEnd()), yield) }
			for _, v := range slices.Collect(inRange) {
				charge(v.Key, -liveBytes(v))
				scratch.live.Delete(v.Key)
			}
		}
	})
	return growth
}
