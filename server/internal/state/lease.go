package state

import (
	"cmp"

	"github.com/tidwall/btree"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// MaxLeaseTTL is the longest TTL of a lease, in seconds; etcd's.
const MaxLeaseTTL = 9_000_000_000

// grant is a lease: state knows that it exists, its TTL and its keys. When it ends is the leader's clock's business.
type grant struct {
	ttl   int64
	index uint64 // of the entry that granted it
	owner string // the user who granted it, from ClusterVersion4 on; empty for none
}

// leaseTable is all leases. A million may have no keys, so those are kept apart.
type leaseTable struct {
	grants *btree.Map[int64, grant]
	keys   LeasedKeys
	counts map[int64]int // of keys, for the leases that have had any; never ranged over
	owners *leaseOwners
}

// LeasedKeys are the live keys whose newest version names a lease, sorted by lease and key. They implement Leases.
type LeasedKeys struct{ tree *btree.BTreeG[leasedKey] }

type leasedKey struct {
	lease int64
	key   string
}

func newLeaseTable() leaseTable {
	less := func(a, b leasedKey) bool { return a.lease < b.lease || a.lease == b.lease && a.key < b.key }
	keys := LeasedKeys{btree.NewBTreeGOptions(less, btree.Options{Degree: treeDegree, NoLocks: true})}
	return leaseTable{btree.NewMap[int64, grant](treeDegree), keys, make(map[int64]int), newLeaseOwners()}
}

// LeasedKeys returns an immutable copy of the leases' keys. It is O(1), as a View is.
func (m *Machine) LeasedKeys() *LeasedKeys { return &LeasedKeys{m.leases.keys.tree.Copy()} }

// NextLeased implements Leases.
func (k LeasedKeys) NextLeased(id int64, from string) (key string, ok bool) {
	k.tree.Ascend(leasedKey{id, from}, func(l leasedKey) bool {
		key, ok = l.key, l.lease == id
		return false
	})
	return key, ok
}

// ScanLeases implements Leases.
func (k LeasedKeys) ScanLeases(fn func(key string) bool) {
	k.tree.Scan(func(l leasedKey) bool { return fn(l.key) })
}

func (t leaseTable) has(id int64) bool {
	_, ok := t.grants.Get(id)
	return ok
}

func (t leaseTable) info(id int64, g grant) LeaseInfo {
	return LeaseInfo{ID: id, TTL: g.ttl, Keys: t.counts[id], Index: g.index, Owner: g.owner}
}

// attach attaches a key to a lease, and reports whether that exists.
func (t leaseTable) attach(id int64, key string) bool {
	if t.counts[id] == 0 && !t.has(id) {
		return false
	}
	if _, again := t.keys.tree.Set(leasedKey{id, key}); !again {
		t.counts[id]++
	}
	return true
}

func (t leaseTable) detach(id int64, key string) {
	if t.counts[id] == 0 {
		return
	}
	if _, ok := t.keys.tree.Delete(leasedKey{id, key}); ok {
		t.counts[id]--
	}
}

// LeaseInfo describes a lease: its TTL in seconds as granted and the number of keys attached to it.
type LeaseInfo struct {
	ID, TTL int64
	Keys    int
	Index   uint64 // of the entry that granted it
	Owner   string // the user who granted it; empty for none
}

// LeaseEvent tells that a lease was granted, with its TTL in seconds, or that it ended.
type LeaseEvent struct {
	ID, TTL int64
	Revoked bool
}

// Lease returns the lease with the id.
func (m *Machine) Lease(id int64) (LeaseInfo, bool) {
	g, ok := m.leases.grants.Get(id)
	if !ok {
		return LeaseInfo{}, false
	}
	return m.leases.info(id, g), true
}

// LeaseKeys returns the keys attached to a lease, sorted; none when it is unknown.
func (m *Machine) LeaseKeys(id int64) []string {
	if m.leases.counts[id] == 0 {
		return nil
	}
	keys := make([]string, 0, m.leases.counts[id])
	m.leases.keys.tree.Ascend(leasedKey{lease: id}, func(l leasedKey) bool {
		keys = append(keys, l.key)
		return len(keys) < m.leases.counts[id]
	})
	return keys
}

// LeaseCount returns the number of leases.
func (m *Machine) LeaseCount() int { return m.leases.grants.Len() }

// Leases returns all leases, ascending by ID.
func (m *Machine) Leases() []LeaseInfo {
	infos := make([]LeaseInfo, 0, m.LeaseCount())
	for id, g := range m.leases.grants.Scan {
		infos = append(infos, m.leases.info(id, g))
	}
	return infos
}

// LeaseSet is the leases of one moment. It belongs to who took it: what is done to it and to the machine does not
// concern the other.
type LeaseSet struct{ grants *btree.Map[int64, grant] }

// LeaseSet returns the leases that exist now. It is O(1), as a View is.
func (m *Machine) LeaseSet() *LeaseSet { return &LeaseSet{m.leases.grants.Copy()} }

// Len returns the number of leases in the set.
func (s *LeaseSet) Len() int { return s.grants.Len() }

// IDs returns their ids, ascending.
func (s *LeaseSet) IDs() []int64 { return s.grants.Keys() }

// First returns the lowest id.
func (s *LeaseSet) First() (id int64, ok bool) {
	id, _, ok = s.grants.Min()
	return id, ok
}

// Take removes a lease from the set and returns its TTL.
func (s *LeaseSet) Take(id int64) (seconds int64, ok bool) {
	g, ok := s.grants.Delete(id)
	return g.ttl, ok
}

// TakeLeaseEvents returns the grants and ends since the last call, in order. They wait in memory until they are taken.
func (m *Machine) TakeLeaseEvents() []LeaseEvent {
	events := m.pending.leaseEvents
	m.pending.leaseEvents = nil
	return events
}

// grantLease grants a lease. Whoever proposed it has chosen an id and raised the TTL to the least one allowed; an id of
// zero means no lease everywhere else, so it can not be granted.
func (m *Machine) grantLease(id, ttl int64, user string) (*pb.LeaseGrantResponse, error) {
	switch {
	case id == 0:
		return nil, ErrLeaseNotFound
	case ttl > MaxLeaseTTL:
		return nil, ErrLeaseTTLTooLarge
	case m.leases.has(id):
		return nil, ErrLeaseExists
	}
	ttl = max(ttl, 1)
	g := grant{ttl: ttl, index: m.index}
	if m.ClusterVersion() >= ClusterVersion4 {
		g.owner = user
	}
	m.addLease(id, g)
	m.noteLease(LeaseEvent{ID: id, TTL: ttl})
	a := new(grantResponse)
	a.header.Revision = m.now()
	a.response.Header, a.response.ID, a.response.TTL = &a.header, id, ttl
	return &a.response, nil
}

// grantResponse is a response and its header in one allocation.
type grantResponse struct {
	response pb.LeaseGrantResponse
	header   pb.ResponseHeader
}

func (m *Machine) addLease(id int64, g grant) {
	m.leases.grants.Set(id, g)
	m.leases.owners.count(g.owner, 1)
	m.prints.leases += g.row(id)
}

func (m *Machine) revokeLease(id int64) (*pb.LeaseRevokeResponse, error) {
	if !m.leases.has(id) {
		return nil, ErrLeaseNotFound
	}
	m.endLease(id)
	return &pb.LeaseRevokeResponse{Header: m.header()}, nil
}

// expireLeases ends each lease that still exists, in the order given. Each is a revision of its own, so that a watcher
// sees the keys of one lease go together, and those of another apart.
func (m *Machine) expireLeases(r *ExpireLeases) *pb.LeaseRevokeResponse {
	for _, id := range cmp.Or(r, &ExpireLeases{}).IDs {
		if g, ok := m.leases.grants.Get(id); ok && (r.Seen == 0 || g.index <= r.Seen) {
			m.endLease(id)
			m.revision, m.subs = m.now(), 0
		}
	}
	return &pb.LeaseRevokeResponse{Header: m.header()}
}

// endLease deletes the lease and its keys in sorted order (etcd #6558: an order that depends on the member tears the
// members apart).
func (m *Machine) endLease(id int64) {
	g, _ := m.leases.grants.Delete(id)
	m.leases.owners.count(g.owner, -1)
	m.prints.leases -= g.row(id)
	for _, key := range m.LeaseKeys(id) {
		if v, ok := m.live.Get(key); ok {
			m.delete(v)
		}
	}
	delete(m.leases.counts, id)
	m.growth.leaseEnded(id, m.size.Live)
	m.noteLease(LeaseEvent{ID: id, TTL: g.ttl, Revoked: true})
}

// moveLease attaches and detaches a key whose newest version becomes v in place of prev, nil when it did not exist.
func (m *Machine) moveLease(v, prev *Version) {
	var old int64
	if prev != nil {
		old = prev.Lease()
	}
	if old == v.Lease() {
		return
	}
	m.leases.detach(old, v.Key)
	m.leases.attach(v.Lease(), v.Key)
	m.growth.attached(v.Lease())
}

func (m *Machine) noteLease(e LeaseEvent) {
	m.pending.leases = append(m.pending.leases, e.ID)
	m.pending.leaseEvents = append(m.pending.leaseEvents, e)
}
