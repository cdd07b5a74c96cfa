package sim

import (
	"errors"
	"maps"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// keyOverheadBytes is what the manual says that a key takes besides its name and its value.
const keyOverheadBytes = 256

// keySizes has what each live key below teamRoot takes.
type keySizes map[string]int64

func (k keySizes) put(key string, value []byte) {
	if strings.HasPrefix(key, teamRoot) {
		k[key] = int64(len(key) + len(value) + keyOverheadBytes)
	}
}

func (k keySizes) below(prefix string) (used int64) {
	for key, size := range k {
		if strings.HasPrefix(key, prefix) {
			used += size
		}
	}
	return used
}

// after returns the keys as a put, or a transaction of moveTo, would leave them. No other command adds to them.
func (k keySizes) after(c state.Command) keySizes {
	next := maps.Clone(k)
	switch r := c.Request.(type) {
	case *pb.PutRequest:
		next.put(string(r.GetKey()), r.GetValue())
	case *pb.TxnRequest:
		ops := r.GetSuccess()
		if slices.ContainsFunc(r.GetCompare(), func(exists *pb.Compare) bool { return k[string(exists.GetKey())] == 0 }) {
			ops = r.GetFailure()
		}
		for _, op := range ops {
			next.put(string(op.GetRequestPut().GetKey()), op.GetRequestPut().GetValue())
			delete(next, string(op.GetRequestDeleteRange().GetKey()))
		}
	}
	return next
}

// quotaOracle takes the limits from the log's commands and the keys from its events. It keeps no running sum: each usage is
// counted again from the keys.
type quotaOracle struct {
	s        *sim
	limits   map[string]int64
	keys     keySizes
	revision int64                    // of keys
	quotas   map[uint64][]state.Quota // after each entry, without Excess
}

func newQuotaOracle(s *sim) *quotaOracle {
	return &quotaOracle{s: s, limits: make(map[string]int64), keys: make(keySizes), revision: 1, quotas: make(map[uint64][]state.Quota)}
}

// apply applies an entry. If no member has applied it before, each of its commands is judged.
func (q *quotaOracle) apply(m *state.Machine, e *replica.Entry, commands []state.Command) []state.Result {
	if _, known := q.quotas[e.Index]; known {
		return node.Apply(m, e, commands)
	}
	results := m.ApplyEach(e.Index, e.Term, commands, func(c state.Command, err error) {
		before := maps.Clone(q.keys)
		q.learn(m.History())
		q.judge(c, err, before)
		q.follow(c)
	})
	q.quotas[e.Index] = q.recount(q.keys)
	return results
}

func (q *quotaOracle) learn(h state.History) {
	for e := range h.From(q.revision + 1) {
		if v := e.Version; v.Deleted() {
			delete(q.keys, v.Key)
		} else {
			q.keys.put(v.Key, v.Value)
		}
	}
	q.revision = h.Last()
}

// follow notes a change of the limits.
func (q *quotaOracle) follow(c state.Command) {
	switch r := c.Request.(type) {
	case *latchkeyv1.SetQuotaRequest:
		q.s.counts.QuotasSet++
		q.limits[string(r.GetPrefix())] = r.GetLimit()
	case *latchkeyv1.RemoveQuotaRequest:
		if prefix := string(r.GetPrefix()); q.limits[prefix] > 0 {
			q.s.counts.QuotasRemoved++
			delete(q.limits, prefix)
		}
	}
}

// judge checks a command that has turned the keys from before into q.keys. The load is too small to use up a reserve.
func (q *quotaOracle) judge(c state.Command, err error, before keySizes) {
	if refusal, ok := errors.AsType[*state.QuotaError](err); ok {
		q.s.counts.QuotaRefusals++
		named := func(full state.Quota) bool { return sameQuota(full, refusal.Quota) }
		if c.PrefixReserve || !slices.ContainsFunc(q.exceeded(before, before.after(c)), named) {
			q.s.violate("quota", "%v is refused with %q, but the quotas are %+v", c.Request, err, q.recount(before))
		}
		if !maps.Equal(before, q.keys) {
			q.s.violate("quota", "%v is refused, and has changed keys", c.Request)
		}
		return
	}
	switch exceeded := q.exceeded(before, q.keys); {
	case len(exceeded) == 0:
	case c.PrefixReserve:
		q.s.counts.ReserveWrites++
	default:
		q.s.violate("quota", "%v is applied past the limits of %+v", c.Request, exceeded)
	}
}

// exceeded returns the quotas, as they were before, whose usage a change of the keys raises and leaves above the limit.
func (q *quotaOracle) exceeded(before, after keySizes) []state.Quota {
	if maps.Equal(before, after) {
		return nil
	}
	return slices.DeleteFunc(q.recount(before), func(was state.Quota) bool { return after.below(was.Prefix) <= max(was.Used, was.Limit) })
}

func (q *quotaOracle) recount(keys keySizes) (quotas []state.Quota) {
	for _, prefix := range slices.Sorted(maps.Keys(q.limits)) {
		quotas = append(quotas, state.Quota{Prefix: prefix, Limit: q.limits[prefix], Used: keys.below(prefix)})
	}
	return quotas
}

// compare checks a member's limits and usage at its applied index.
func (q *quotaOracle) compare(n *member) {
	if got, want := n.mach.Quotas(), q.quotas[n.index()]; !slices.EqualFunc(got, want, sameQuota) {
		q.s.violate("quota", "member %d has the quotas %+v at index %d, not %+v", n.id, got, n.index(), want)
	}
}

// sameQuota leaves Excess to the comparison of digests.
func sameQuota(a, b state.Quota) bool {
	return a.Prefix == b.Prefix && a.Limit == b.Limit && a.Used == b.Used
}
