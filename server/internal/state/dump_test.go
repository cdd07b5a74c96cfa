package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Merge adds the changes that followed c, as if both had been taken at once.
func (c *Changes) Merge(later Changes) {
	if later.Empty() {
		return
	}
	c.Index, c.Term, c.Revision, c.Compact = later.Index, later.Term, later.Revision, later.Compact
	c.Versions = append(c.Versions, later.Versions...)
	c.Removed = append(c.Removed, later.Removed...)
	c.SweptTo = max(c.SweptTo, later.SweptTo)
	c.ClusterVersion = max(c.ClusterVersion, later.ClusterVersion)
	if later.Notices != nil {
		c.Notices = later.Notices
	}
	c.Quotas = cmp.Or(later.Quotas, c.Quotas)

	again := make(map[int64]bool, len(later.Leases)+len(later.RevokedLeases))
	for _, l := range later.Leases {
		again[l.ID] = true
	}
	for _, id := range later.RevokedLeases {
		again[id] = true
	}
	c.Leases = slices.DeleteFunc(c.Leases, func(l LeaseInfo) bool { return again[l.ID] })
	c.RevokedLeases = slices.DeleteFunc(c.RevokedLeases, func(id int64) bool { return again[id] })
	c.Leases = append(c.Leases, later.Leases...)
	c.RevokedLeases = append(c.RevokedLeases, later.RevokedLeases...)
	slices.SortFunc(c.Leases, func(a, b LeaseInfo) int { return cmp.Compare(a.ID, b.ID) })
	slices.Sort(c.RevokedLeases)

	c.Members = slices.DeleteFunc(c.Members, func(m Member) bool {
		return slices.Contains(later.RemovedMembers, m.ID) ||
			slices.ContainsFunc(later.Members, func(l Member) bool { return l.ID == m.ID })
	})
	c.RemovedMembers = append(c.RemovedMembers, later.RemovedMembers...)
	slices.Sort(c.RemovedMembers)
	c.Members = append(c.Members, later.Members...)
	slices.SortFunc(c.Members, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	c.Auth.merge(later.Auth)
}

// Dump returns the whole state as changes to an empty store. It is the same for logically equal states, whatever was
// swept or archived. It reads all of the history, and panics when the archive fails.
func (m *Machine) Dump() Changes {
	c := Changes{
		Index: m.index, Term: m.term, Revision: m.revision, Compact: m.compact,
		Leases: m.Leases(), Members: m.Members(), RemovedMembers: m.RemovedMembers(), SweptTo: max(m.compact, 0),
		Auth: m.auth.dump(), ClusterVersion: m.version,
	}
	if len(m.notices.Alarms) > 0 || m.notices.Downgrade != "" {
		c.Notices = new(m.notices)
	}
	r := m.reader()
	merge(m.live, m.dead, "", func(v *Version) bool {
		n, all := v.discarded(m.compact)
		for i := n; i < len(v.older()); i++ {
			old, err := r.load(v, i)
			if err != nil {
				panic(fmt.Sprintf("state: dump: %v", err))
			}
			c.Versions = append(c.Versions, old.trimmed(len(old.older())))
		}
		if !all {
			c.Versions = append(c.Versions, v.trimmed(len(v.older())))
		}
		return true
	})
	slices.SortFunc(c.Versions, func(a, b *Version) int { return a.Revision().Compare(b.Revision()) })
	return c
}

// dump returns everything as changes to a cluster without users, none if it is one.
func (y *authority) dump() AuthChanges {
	a := y.state
	if !a.enabled && a.revision == firstAuthRevision {
		return AuthChanges{}
	}
	c := AuthChanges{Touched: true, Enabled: a.enabled, Revision: a.revision, Users: a.users.Values()}
	c.Since = a.sinceOf(c.Users)
	for _, r := range a.roles.Values() {
		c.Roles = append(c.Roles, r.message)
	}
	return c
}

// merge adds the changes that followed c.
func (c *AuthChanges) merge(later AuthChanges) {
	if !later.Touched {
		return
	}
	c.Touched, c.Enabled, c.Revision = true, later.Enabled, later.Revision
	c.Users, c.DeletedUsers = mergeNamed(c.Users, later.Users, c.DeletedUsers, later.DeletedUsers)
	if later.Since != nil {
		since := make(map[string]uint64)
		for _, u := range c.Users {
			name := string(u.GetName())
			since[name] = max(c.Since[name], later.Since[name])
		}
		c.Since = since
	}
	c.Roles, c.DeletedRoles = mergeNamed(c.Roles, later.Roles, c.DeletedRoles, later.DeletedRoles)
}

func mergeNamed[M interface{ GetName() []byte }](set, laterSet []M, deleted, laterDeleted []string) ([]M, []string) {
	rows := make(map[string]M)
	gone := make(map[string]struct{})
	add := func(set []M, deleted []string) {
		for _, m := range set {
			name := string(m.GetName())
			rows[name] = m
			delete(gone, name)
		}
		for _, name := range deleted {
			gone[name] = struct{}{}
			delete(rows, name)
		}
	}
	add(set, deleted)
	add(laterSet, laterDeleted)
	set, deleted = nil, slices.Sorted(maps.Keys(gone))
	for _, name := range slices.Sorted(maps.Keys(rows)) {
		set = append(set, rows[name])
	}
	return set, deleted
}

// Txn answers a transaction that holds only compares and ranges, also in nested transactions; ErrNotReadOnly for any
// other. Errors are those of Range.
func (v *View) Txn(r *pb.TxnRequest) (*pb.TxnResponse, error) {
	return v.TxnWithin(r, nil)
}
